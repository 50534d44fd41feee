"""Lists of what is left out of other people's tests, one line each: what, a tab, why. They can only shrink: who runs the tests fails
when a line matches nothing."""

import re


def read(path):
    """What to leave out, each with its reason."""
    found = {}
    for line in path.read_text(encoding="utf-8").splitlines():
        if line and not line.startswith("#"):
            what, _, reason = line.partition("\t")
            if not reason:
                raise ValueError(f"{path}: no reason for {what!r}")
            found[what] = reason
    return found


def means(what, name):
    """Whether a line means a test: its name, or a pattern behind a slash."""
    return re.search(what[1:], name) is not None if what.startswith("/") else what == name


def check_share(report, name, left_out, applicable, share):
    """Checks that a list lets a share of the tests that apply remain. One that fails remains, too: it is a failure of its own."""
    remain = applicable - left_out
    report.check(f"{name} leaves at least {share:.0%} of the tests that apply", remain >= share * applicable > 0, f"{remain} of {applicable}")


def unused(left_out, names):
    """Lines that match none of the names."""
    return [what for what in left_out if not any(means(what, name) for name in names)]
