"""A Celery application with default settings. `BROKER` is the URL of its broker and result backend."""

import os

import redis
from celery import Celery

BROKER = os.environ["BROKER"]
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
