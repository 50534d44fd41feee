"""A Celery application with default settings. `BROKER` is the URL of its broker and result backend.

`python -c "import celery_app; celery_app.drive()"` runs workflows until its standard input ends.
"""

import json
import os
import select
import sys

import redis
from celery import Celery, chain, chord

BROKER = os.environ["BROKER"]
RESULT_SECONDS = 60
app = Celery("celery_app", broker=BROKER, backend=BROKER)


@app.task(bind=True)
def add(self, left, right):
    """Adds, and counts how often it has run."""
    redis.Redis.from_url(BROKER).hincrby("runs", self.request.id, 1)
    return left + right


@app.task
def total(numbers):
    """The body of a chord."""
    return sum(numbers)


@app.task(bind=True, max_retries=2)
def reluctant(self, number):
    """Succeeds at its third attempt."""
    if self.request.retries < self.max_retries:
        raise self.retry(countdown=0.1)
    return number


def workflows(n):
    """A chain, a chord and a task that is retried, each with its right result."""
    return [
        (chain(add.s(n, 1), add.s(2), add.s(3)), n + 6),
        (chord([add.s(n, part) for part in range(5)], total.s()), 5 * n + 10),
        (chain(reluctant.s(n), add.s(1)), n + 1),
    ]


def drive():
    """Runs rounds of workflows, and prints how many, and the results that were wrong."""
    rounds, wrong = 0, []
    while not select.select([sys.stdin], [], [], 0)[0]:
        for result, wanted in [(workflow.delay(), wanted) for workflow, wanted in workflows(rounds)]:
            if (got := result.get(RESULT_SECONDS)) != wanted:
                wrong.append(f"round {rounds}: got {got}, wanted {wanted}")
        rounds += 1
    print(json.dumps([rounds, wrong]))
