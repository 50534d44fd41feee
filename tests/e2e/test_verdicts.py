"""A part passes only with a result, at least one check, and a clean exit."""

import json

import pytest

from .harness.parts import Program

PASSED = {"passed": 3, "failures": []}
INCOMPLETE = PASSED | {"skipped": ["a: no root"], "reruns": ["b"], "excluded": ["c"]}
CASES = {
    "passed": (PASSED, 0, {}, []),
    "failed check": (PASSED | {"failures": ["a"]}, 0, {}, ["a"]),
    "crash at exit": (PASSED, 9, {}, ["it exited with 9"]),
    "no result": (None, 0, {}, ["it wrote no result, and exited with 0"]),
    "no check": (PASSED | {"passed": 0}, 0, {}, ["it checked nothing"]),
    "skips and reruns": (INCOMPLETE, 0, {}, ["could not run: a: no root", "needed a rerun: b"]),
    "allowed skips and reruns": (INCOMPLETE, 0, {"may_skip": True, "may_rerun": True}, []),
}


@pytest.mark.parametrize(("result", "code", "options", "failures"), CASES.values(), ids=CASES)
def test_verdict(tmp_path, result, code, options, failures):
    command = ["sh", "-c", f'echo "$0" > "$E2E_RESULT"; exit {code}', json.dumps(result) if result else ""]
    assert Program("part", command, 1, **options).run(tmp_path / "result.json")["failures"] == failures
