"""One case for each part that is a program. conftest.py supplies them."""

import pytest


def test_part(program, tmp_path, record_property):
    result = program.run(tmp_path / "result.json")
    record_property("result", result)
    if result["failures"]:
        pytest.fail("\n".join(result["failures"]), pytrace=False)
