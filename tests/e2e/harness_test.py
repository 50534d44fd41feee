"""The tests' own tests: the checkers find what they are there to find."""

import json
import os
import subprocess
import sys
import tempfile
import time
import unittest

from . import tcl
from .harness import proc
from .harness.history import History
from .harness.reigns import Accepted, at_once
from .harness.report import main
from .harness.resp import encode
from .harness.slots import slot_of, tag_for
from .harness.steps import ROUND, after, event, missed


class Histories(unittest.TestCase):
    """Each promise of `history`, once kept and once broken."""

    def setUp(self):
        self.history = History()
        self.counter = self.history.open("k")

    def write(self, acknowledged=True):
        self.history.begin_write(self.counter)
        if acknowledged:
            self.history.acknowledge(self.counter)

    def test_a_read_of_the_last_acknowledged_value_is_fine(self):
        self.write()
        self.history.end_read(self.counter, self.history.begin_read(self.counter), b"1")
        self.assertEqual((self.history.stale, self.history.invented), ([], []))

    def test_a_read_below_an_acknowledged_value_is_stale(self):
        self.write()
        self.history.end_read(self.counter, self.history.begin_read(self.counter), None)
        self.assertEqual(len(self.history.stale), 1)

    def test_a_read_below_an_earlier_read_is_stale(self):
        self.write(acknowledged=False)
        self.history.end_read(self.counter, self.history.begin_read(self.counter), b"1")
        self.history.end_read(self.counter, self.history.begin_read(self.counter), b"0")
        self.assertEqual(len(self.history.stale), 1)

    def test_a_write_acknowledged_during_the_read_may_be_missed(self):
        floor = self.history.begin_read(self.counter)
        self.write()
        self.history.end_read(self.counter, floor, None)
        self.assertEqual(self.history.stale, [])

    def test_a_value_nobody_sent_is_invented(self):
        self.history.end_read(self.counter, 0, b"7")
        self.assertEqual(len(self.history.invented), 1)

    def test_an_acknowledged_value_missing_at_the_end_is_lost(self):
        self.write()
        self.assertEqual(len(self.history.lost({})), 1)
        self.assertEqual(self.history.lost({"k": b"1"}), [])

    def test_an_unknown_outcome_may_be_there_or_not(self):
        self.write()
        self.write(acknowledged=False)
        self.history.give_up(self.counter)
        self.assertEqual(self.history.lost({"k": b"1"}), [])
        self.assertEqual(self.history.lost({"k": b"2"}), [])
        self.assertEqual(len(self.history.lost({"k": b"3"})), 1)


class Reigns(unittest.TestCase):
    """Two primaries at once are found, and a primary that comes back is none."""

    def test_one_after_the_other(self):
        writes = [Accepted(0, "1", 0, 1), Accepted(1, "2", 2, 3), Accepted(0, "3", 4, 5)]
        self.assertEqual(at_once(writes), [])

    def test_a_write_that_began_before_the_other_reign_may_end_during_it(self):
        self.assertEqual(at_once([Accepted(0, "1", 0, 1), Accepted(1, "2", 2, 3), Accepted(0, "1", 2.5, 9)]), [])

    def test_two_at_once(self):
        self.assertEqual(len(at_once([Accepted(0, "1", 0, 1), Accepted(1, "2", 2, 3), Accepted(0, "1", 4, 5)])), 1)
        self.assertEqual(len(at_once([Accepted(0, "1", 0, 1), Accepted(1, "1", 2, 3), Accepted(0, "1", 4, 5)])), 1)


class Steps(unittest.TestCase):
    """What a watcher must have heard."""

    def test_one_round(self):
        heard = [event(step) for step in range(ROUND + 1)]
        self.assertEqual((heard[0], heard[1], heard[-2:]), (("ADDED", 0), ("MODIFIED", 1), [("DELETED", ROUND - 2), ("ADDED", ROUND)]))
        self.assertEqual([after(count) for count in (0, 1, ROUND - 1, ROUND, ROUND + 1)], [None, 0, ROUND - 2, None, ROUND])
        self.assertIsNone(missed(heard, ROUND + 1))

    def test_what_is_missing_twice_or_out_of_order(self):
        heard = [event(step) for step in range(ROUND)]
        wrong = {"first": heard[1:], "last": heard[:-1], "one": heard[:2] + heard[3:], "twice": heard[:2] + heard[1:]}
        wrong["turned"] = heard[::-1]
        self.assertEqual([name for name, events in wrong.items() if missed(events, ROUND) is None], [])


# What Redis's tests print: one that fails, one whose name comes twice, and a unit that does not come to its end.
PRINTED = """\
[ready]: 4711
Testing unit/type/list
[ok]: BLPOP serves in order (12 ms)
[err]: BLPOP with WATCH in tests/unit/type/list.tcl
Expected 'x' to equal or match ''
[ok]: BLPOP with WATCH (3 ms)
[skip]: BLPOP with DEBUG
[1/2 done]: unit/type/list (1 seconds)
Testing unit/pause
[ok]: pause (1 ms)
[exception]: Executing test client: I/O error.
"""


class OtherTests(unittest.TestCase):
    """Other people's tests have to pass in one of three runs."""

    def test_each_has_its_verdict(self):
        found = tcl.verdicts(PRINTED)
        self.assertEqual(found["type/list", "BLPOP serves in order", 1], ("ok", ""))
        self.assertEqual(found["type/list", "BLPOP with WATCH", 1], ("err", "Expected 'x' to equal or match ''\n"))
        self.assertEqual(found["type/list", "BLPOP with WATCH", 2], ("ok", ""))
        self.assertEqual(found["type/list", "BLPOP with DEBUG", 1], ("skip", ""))
        self.assertEqual(tcl.failures(found), [("type/list", "BLPOP with WATCH", 1)])
        self.assertEqual(tcl.DONE.findall(PRINTED), ["type/list"])

    def test_what_passed_once_has_passed(self):
        first = {("a", "x", 1): ("err", "why"), ("a", "y", 1): ("ok", "")}
        second = {("a", "x", 1): ("ok", ""), ("a", "y", 1): ("err", "late"), ("a", "z", 1): ("err", "late")}
        both = tcl.together(first, second)
        self.assertEqual(tcl.failures(both), [("a", "z", 1)])
        self.assertEqual(tcl.failures(tcl.together(both, {("a", "z", 1): ("err", "again")})), [("a", "z", 1)])


def hang(_):
    """A part that does."""
    time.sleep(600)


class Machines(unittest.TestCase):
    """What keeps runs apart, and ends them."""

    def test_what_hangs_is_named_in_time(self):
        with tempfile.NamedTemporaryFile() as result:
            script = "from e2e.harness.report import main; from e2e.harness_test import hang; main('x', hang)"
            environment = {**os.environ, "E2E_RESULT": result.name, "E2E_END": str(time.time())}
            done = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, timeout=300, check=False)
            [failure] = json.load(result)["failures"]
        self.assertEqual(done.returncode, 1)
        self.assertRegex(failure, r"the part ran to its end: Ended: its time was up at harness_test.py:\d+, in hang")

    def test_a_port_is_given_once(self):
        port = proc.free_base_port([0])
        script = f"from e2e.harness import proc; print(proc._reserve({port}), proc._reserve({port}))"
        done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
        self.assertEqual(done.stdout.split(), ["None", "None"])


class Slots(unittest.TestCase):
    """The slot rule, against values that Redis Cluster's documents give."""

    def test_known_slots(self):
        self.assertEqual(slot_of("123456789"), 0x31C3)
        self.assertEqual(slot_of("foo"), 12182)
        self.assertEqual(slot_of("{user1000}.following"), slot_of("{user1000}.followers"))
        self.assertEqual(slot_of("foo{}{bar}"), slot_of("foo{}{bar}"))
        self.assertNotEqual(slot_of("foo{}{bar}"), slot_of("bar"))

    def test_a_tag_lies_in_its_range(self):
        self.assertTrue(1024 <= slot_of("{" + tag_for(1024, 2047) + "}:x") <= 2047)


class Encoding(unittest.TestCase):
    """The request encoding."""

    def test_words(self):
        self.assertEqual(encode("SET", b"k", 1), b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\n1\r\n")


def body(report):
    """The part."""
    result = unittest.TextTestRunner(verbosity=2).run(unittest.defaultTestLoader.loadTestsFromName(__name__))
    report.count(result.testsRun - len(result.failures) - len(result.errors))
    for test, trace in result.failures + result.errors:
        report.check(str(test), False, trace)


if __name__ == "__main__":
    main("harness", body)
