"""A Celery application whose tasks append their names to the file "runs", and commands for it."""

import os
import sys
import time

import boto3
from celery import Celery

env = os.environ
address = env["AWS_ENDPOINT_URL"].removeprefix("http://")
app = Celery("jobs", broker=f"sqs://{env['AWS_ACCESS_KEY_ID']}:{env['AWS_SECRET_ACCESS_KEY']}@{address}")
app.conf.update(
    broker_transport_options={
        "region": env["AWS_REGION"],
        "is_secure": False,
        "visibility_timeout": int(env["VISIBILITY"]),
    },
    task_default_queue=env.get("QUEUE", "celery"),
    task_acks_late=True,
    worker_proc_alive_timeout=120,  # the default of 4 s is too short on a busy machine
    worker_prefetch_multiplier=50,  # Celery pauses for a second whenever it reaches this limit
)
if "LIMITED" in env:  # the recipe in docs/guides/limits.md
    app.conf.task_acks_late = True
    app.conf.worker_prefetch_multiplier = 1
    app.conf.broker_transport_options["client-config"] = {"retries": {"mode": "standard", "max_attempts": 30}}


@app.task(name="note")
def note(name):
    with open("runs", "a") as runs:
        runs.write(name + "\n")


@app.task(name="flaky", bind=True, max_retries=2, default_retry_delay=1)
def flaky(self):
    note("flaky-attempt")
    if self.request.retries < 2:
        raise self.retry()
    note("flaky")


@app.task(name="slow")
def slow(name):
    with open("spans", "a") as spans:
        spans.write("+")
        spans.flush()
        time.sleep(0.5)
        spans.write("-")
    note(name)


@app.task(name="gated")
def gated(name):
    """Runs until the file "gate" exists."""
    note(name)
    while not os.path.exists("gate"):
        time.sleep(0.1)


def send_gated(prefix, count):
    for i in range(int(count)):
        gated.delay(f"{prefix}{i}")


def send_slow(prefix, count):
    for i in range(int(count)):
        slow.delay(f"{prefix}{i}")


def send(prefix, count, countdown):
    for i in range(int(count)):
        note.apply_async([f"{prefix}{i}"], countdown=int(countdown) or None)


def send_groups(groups, count):
    """Sends each task twice, with one deduplication ID."""
    for i in range(int(count)):
        for group in groups * 2:
            note.apply_async([f"{group}{i}"], MessageGroupId=group, MessageDeduplicationId=f"{group}{i}")


def await_held(count):
    """Waits until the queue has exactly this many messages, and workers hold all of them."""
    sqs = boto3.client("sqs")
    url = sqs.get_queue_url(QueueName=app.conf.task_default_queue)["QueueUrl"]
    names = ["ApproximateNumberOfMessages" + kind for kind in ("", "Delayed", "NotVisible")]
    while True:
        counts = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=names)["Attributes"]
        if [counts[name] for name in names] == ["0", "0", count]:
            return
        print(counts, file=sys.stderr)
        time.sleep(0.2)


if __name__ == "__main__":
    commands = {
        "send": send,
        "send-gated": send_gated,
        "send-groups": send_groups,
        "send-slow": send_slow,
        "send-flaky": flaky.delay,
        "await-held": await_held,
    }
    commands[sys.argv[1]](*sys.argv[2:])
