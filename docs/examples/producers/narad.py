"""A producer for Narad. Copy this file into your project; it needs Python 3.9 and nothing else.

    producer = narad.Producer()
    producer.produce("mail", json.dumps({"order": 41}), id="order-41")
"""

from __future__ import annotations

import base64
import http.client
import json
import math
import os
import random
import ssl
import time
import urllib.parse
import uuid
from collections.abc import Mapping


class ProduceError(Exception):
    """A produce has failed. Sending the job again with the same ID is safe."""

    def __init__(self, text: str, id: str, code: str | None, maybe_stored: bool) -> None:
        super().__init__(text, id, code, maybe_stored)  # all of them, so that it can be pickled
        self.id = id
        self.code = code  # Narad's last error code, such as "topic_not_found", if it gave one
        self.maybe_stored = maybe_stored  # if False, this call has stored nothing

    def __str__(self) -> str:
        return self.args[0] + ("; the job may have been stored" if self.maybe_stored else "")


class Producer:
    """Sends jobs to tracked topics. Threads and forked processes may share one.

    addresses has the URLs of the nodes, with commas between them, and ca_file the certificate of a
    private authority. These, user and password default to NARAD_ADDR, NARAD_CACERT, NARAD_USER and
    NARAD_PASS. timeout limits each wait for a node, and no attempt begins after retry_for. Both
    are in seconds. Keep their sum well below the topic's deduplication window.
    """

    def __init__(
        self,
        addresses: str | None = None,
        *,
        user: str | None = None,
        password: str | None = None,
        ca_file: str | None = None,
        timeout: float = 10,
        retry_for: float = 60,
    ) -> None:
        env = os.environ.get
        addresses = addresses or env("NARAD_ADDR") or "http://127.0.0.1:7942"
        self._nodes = [urllib.parse.urlsplit(url.strip()) for url in addresses.split(",")]
        for url in self._nodes:
            if url.scheme not in ("http", "https") or not url.hostname or url.port == 0 or url.username:
                raise ValueError("each address must be like https://HOST:PORT")
        self._tls = ssl.create_default_context(cafile=ca_file or env("NARAD_CACERT") or None)
        self._headers = {"Content-Type": "application/octet-stream", "X-Narad-Client": "narad.py"}
        if user := user or env("NARAD_USER"):
            login = f"{user}:{password or env('NARAD_PASS', '')}"
            self._headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        self._timeout, self._retry_for = timeout, retry_for
        self._current = random.randrange(len(self._nodes))  # it stays with a node until that fails
        self._idle: dict[tuple[int, int], list[http.client.HTTPConnection]] = {}

    def produce(
        self,
        topic: str,
        payload: bytes | str,
        *,
        id: str | None = None,
        key: str | None = None,
        delay: float = 0,
        headers: Mapping[str, str] | None = None,
    ) -> str:
        """Returns the job's ID once the job is on disk, or raises ProduceError.

        Every attempt has the same ID, by default a random one, so the job is delivered once however
        many are stored. delay postpones it, in seconds.
        """
        if not isinstance(payload, (bytes, str)):
            raise TypeError("the payload must be bytes or str; use json.dumps for other values")
        id = str(uuid.uuid4()) if id is None else id
        query = {"id": id, "key": key, "delay": f"{math.ceil(delay * 1000)}ms" if delay else None}
        path = f"/v1/topics/{urllib.parse.quote(topic, safe='')}/produce?" + urllib.parse.urlencode(
            {name: value for name, value in query.items() if value is not None})
        body = payload.encode() if isinstance(payload, str) else payload
        fields: dict[str, str | bytes] = dict(self._headers)
        for name, value in (headers or {}).items():
            fields["X-Narad-Header-" + name] = value.encode()

        deadline, pause = time.monotonic() + self._retry_for, 0.1
        code, maybe_stored = None, False
        failures: dict[str, str] = {}  # the last one of each node
        while True:
            first, untrusted, wait = self._current, False, pause * random.uniform(0.5, 1)
            for turn in range(len(self._nodes)):
                node = (first + turn) % len(self._nodes)
                host, connection = self._nodes[node].netloc, None
                try:
                    connection = self._connect(node)
                    connection.request("POST", self._nodes[node].path.rstrip("/") + path, body, fields)
                    response = connection.getresponse()
                    text = response.read()
                except (OSError, http.client.HTTPException) as error:
                    if connection:
                        connection.close()
                        maybe_stored = True
                    untrusted |= isinstance(error, ssl.SSLCertVerificationError)
                    failures[host] = str(error) or type(error).__name__
                else:
                    self._idle_at(node).append(connection)
                    status, header = response.status, response.headers.get
                    if status == 202 and header("X-Narad-Id"):  # a proxy's success does not count
                        self._current = node
                        return id
                    code, outcome = header("X-Narad-Error-Code"), header("X-Narad-Outcome")
                    maybe_stored |= outcome != "no_effect" if outcome else status // 100 != 4
                    failures[host] = f"{status} {_error_text(text) or response.reason}"
                    if status == 501 or (status < 500 and status not in (408, 429)):
                        raise ProduceError(f"{host}: {failures[host]}", id, code, maybe_stored)
                    if (advice := header("Retry-After", "")).isdecimal():
                        wait = max(wait, int(advice))
                if time.monotonic() >= deadline:
                    break
            if untrusted or time.monotonic() + wait >= deadline:  # waiting mends no certificate
                summary = "; ".join(f"{host}: {why}" for host, why in failures.items())
                raise ProduceError(summary, id, code, maybe_stored)
            time.sleep(wait)
            pause = min(2 * pause, 2)

    def close(self) -> None:
        """Closes the idle connections. The producer stays usable."""
        idle, self._idle = self._idle, {}
        for connections in list(idle.values()):
            while connections:
                connections.pop().close()

    def _idle_at(self, node: int) -> list[http.client.HTTPConnection]:
        # A forked process must not use its parent's sockets: it could read the parent's response.
        return self._idle.setdefault((os.getpid(), node), [])

    def _connect(self, node: int) -> http.client.HTTPConnection:
        try:
            connection = self._idle_at(node).pop()
        except IndexError:
            url = self._nodes[node]
            if url.scheme == "https":
                connection = http.client.HTTPSConnection(url.netloc, timeout=self._timeout, context=self._tls)
            else:
                connection = http.client.HTTPConnection(url.netloc, timeout=self._timeout)
        if connection.sock is None:  # apart from the request, because a failure here stores nothing
            connection.connect()
        return connection


def _error_text(body: bytes) -> str:
    try:
        return str(json.loads(body)["error"])
    except (ValueError, KeyError, TypeError):  # it is not from Narad
        return ""
