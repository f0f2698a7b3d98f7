"""A Narad worker. Usage: python3 worker.py TOPIC"""

import base64
import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.request

SERVER = os.environ.get("NARAD_ADDR", "http://127.0.0.1:7942")
TOPIC_URL = f"{SERVER}/v1/topics/{sys.argv[1]}"
HEADERS = {"X-Narad-Client": "worker.py"}
if "NARAD_USER" in os.environ:
    login = f"{os.environ['NARAD_USER']}:{os.environ['NARAD_PASS']}"
    HEADERS["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()


def handle(message):
    """Your code goes here. Return to ack the message, or raise to nack it."""
    n = message["payload"]["n"]
    if n < 0:
        raise ValueError("bad job")
    print(f"job {n} done", flush=True)


def call(method, path):
    """Returns the status and the body. Retries while the server is down or busy."""
    while True:
        request = urllib.request.Request(TOPIC_URL + path, method=method, headers=HEADERS)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as error:
            if error.code == 410:
                return 410, b""
            problem = f"{error.code} {error.read().decode().strip()}"
            if error.code < 500 and error.code not in (421, 429):
                sys.exit(problem)
        except (OSError, http.client.HTTPException) as error:
            problem = error
        print(f"retrying: {problem}", file=sys.stderr)
        time.sleep(1)


while True:
    status, body = call("GET", "/consume?wait=10s")
    if status == 204:  # no message yet
        continue
    message = json.loads(body)
    settle = f"/ack?receipt_handle={message['receipt_handle']}"
    try:
        handle(message)
    except Exception as error:
        print(f"job failed: {error}", file=sys.stderr)
        settle += "&extend=0"
    if call("POST", settle)[0] == 410:
        print("the lease is gone: the job may run again", file=sys.stderr)
