"""A Narad worker. Usage: python3 worker.py TOPIC"""

import base64
import http.client
import itertools
import json
import os
import signal
import ssl
import struct
import sys
import threading
import time
import urllib.parse
import urllib.request

SERVERS = os.environ.get("NARAD_ADDR", "http://127.0.0.1:7942").split(",")
DRAIN = float(os.environ.get("DRAIN_SECONDS", 8))  # how long a job may go on after a signal
CACERT = os.environ.get("NARAD_CACERT")  # the authorities to trust instead of the system's
TLS = ssl.create_default_context(cafile=CACERT) if CACERT else None
# Unlike urlopen, this follows no redirect, which would take the password to another host.
OPENER = urllib.request.OpenerDirector()
OPENER.add_handler(urllib.request.ProxyHandler())
OPENER.add_handler(urllib.request.HTTPHandler())
OPENER.add_handler(urllib.request.HTTPSHandler(context=TLS))
OPENER.add_handler(urllib.request.UnknownHandler())
if CACERT and not all(server.strip().startswith("https://") for server in SERVERS):
    sys.exit("NARAD_CACERT needs https:// URLs in NARAD_ADDR")
FRAMES = "application/vnd.narad.frames"  # unlike JSON, it carries a payload byte for byte
HEADERS = {"X-Narad-Client": "worker.py", "Accept": f"{FRAMES}, application/json"}
if "NARAD_USER" in os.environ:
    login = f"{os.environ['NARAD_USER']}:{os.environ['NARAD_PASS']}"
    HEADERS["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()

current = 0  # the index of the server in use
running = None  # the receipt handle of the job in progress
stopping = threading.Event()


def handle(message):
    """Your code goes here. Return to ack the message, or raise to fail it."""
    job = json.loads(message["payload"])  # the bytes that were produced
    if job["n"] < 0:
        raise ValueError("bad job")
    time.sleep(job.get("seconds", 0))
    print(f"job {job['n']} done", flush=True)


def send(method, url, timeout):
    request = urllib.request.Request(url, None, HEADERS, method=method)
    with OPENER.open(request, timeout=timeout) as response:
        return response.status, response.read(), "X-Narad-Error-Code" in response.headers


def call(method, path, timeout, give_up, field=None):
    """Tries the servers in turn. Returns the status and the body, or status 0 once give_up().

    A proxy may respond in Narad's place, so a 200 must have the JSON field, and an error a code.
    """
    global current
    for attempt in itertools.count(1):
        if give_up():
            return 0, b""
        server = current
        url = f"{SERVERS[server].strip().rstrip('/')}/v1/topics/{sys.argv[1]}{path}"
        try:
            status, body, has_code = send(method, url, timeout)
            has_field = status == 200 and field and f'"{field}":'.encode() in body
            lease_gone = status == 410 and has_code
            if status == 204 or has_field or lease_gone:
                return status, body
            problem = f"{status} {body.decode(errors='replace').strip()[:200]}"
            if has_code and status < 500 and status not in (421, 429):
                sys.exit(problem)
        except (OSError, http.client.HTTPException) as error:
            problem = error
        print(f"retrying: {problem}", file=sys.stderr)
        current = (server + 1) % len(SERVERS)
        if attempt % len(SERVERS) == 0:
            time.sleep(min(timeout, 1))


def post(receipt, seconds, **params):
    """Acks, nacks, releases or extends a lease, trying for so long. Returns whether it did."""
    query = urllib.parse.urlencode({"receipt_handle": receipt, **params}, errors="replace")
    deadline = time.monotonic() + seconds
    timeout = min(seconds / 4, 5)  # leaves time for another server if one is silent
    return call("POST", f"/ack?{query}", timeout, lambda: time.monotonic() > deadline)[0] == 204


def renew(receipt, lease, done):
    while not done.wait(lease / 3) and post(receipt, lease, extend="true"):
        pass


def decode(frame):
    """A frame has the length of a message's JSON fields, those, and likewise its payload."""
    end = 4 + struct.unpack_from(">I", frame)[0]
    return {**json.loads(frame[4:end]), "payload": frame[end + 4:]}


def run(message, lease, tracked):
    """Does one job. Returns False if its lease was lost."""
    global running
    receipt = message["receipt_handle"]
    if stopping.is_set():
        return post(receipt, lease, extend="release")
    running, done, outcome = receipt, threading.Event(), {}
    threading.Thread(target=renew, args=(receipt, lease, done), daemon=True).start()
    try:
        handle(message)
    except Exception as error:
        outcome = {"extend": 0, "error": (str(error) or repr(error))[-256:]}
        print(f"job failed: {outcome['error']}", file=sys.stderr)
    running = None
    done.set()
    if outcome and not tracked:
        return True  # let the lease expire: a nack would put the job ahead of all others again
    return post(receipt, lease, **outcome)


def drain():
    """Ends the process if a job outlasts the drain. The job is released, which is no failure."""
    stopping.wait()
    time.sleep(DRAIN)
    try:
        if receipt := running:
            post(receipt, 2, extend="release")
        else:
            time.sleep(2)  # main ends the process once its last request is done
    finally:
        os._exit(0)


def main():
    if len(sys.argv) < 2:
        sys.exit("usage: worker.py TOPIC")
    for number in signal.SIGTERM, signal.SIGINT:
        signal.signal(number, lambda *_: stopping.set())
    threading.Thread(target=drain, daemon=True).start()
    status, body = call("GET", "?partition=0", 7, stopping.is_set, "visibility_timeout_ms")
    if status == 0:
        return
    topic = json.loads(body)
    tracked = topic.get("tracked")
    lease_ms = min(topic["visibility_timeout_ms"], 12 * 3600 * 1000)
    # The wait is short because a stop lets it finish. A tracked topic's timeout can change.
    consume = "/consume?wait=2s&fair=true" + (f"&visibility={lease_ms}ms" if tracked else "")
    while not stopping.is_set():
        status, body = call("GET", consume, 7, stopping.is_set, "receipt_handle")
        if status == 200 and not run(decode(body), lease_ms / 1000, tracked):
            print("the lease is gone: the job may run again", file=sys.stderr)


main()
