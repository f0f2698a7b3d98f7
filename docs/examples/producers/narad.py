"""A producer for Narad. Copy this file into your project; it needs Python 3.9 and nothing else.

    producer = narad.Producer()
    producer.produce("mail", json.dumps({"order": 41}), id="order-41")
"""

from __future__ import annotations

import base64
import dataclasses
import http.client
import json
import math
import os
import random
import socket
import ssl
import threading
import time
import urllib.parse
import uuid
from collections.abc import Mapping

# Seconds for which an idle connection is used again. A firewall may forget it without a word.
_MAX_IDLE = 30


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
    NARAD_PASS, or the line in the file NARAD_PASS_FILE. timeout limits each wait for a node, and no
    retry begins after retry_for. Both are in seconds. Keep their sum well below the topic's
    deduplication window. A process has at most max_connections to a node, and further calls wait.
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
        max_connections: int = 64,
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
            password = password or env("NARAD_PASS", "")
            if not password and (password_file := env("NARAD_PASS_FILE")):
                password = _read_password(password_file)
            login = f"{user}:{password}"
            self._headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
        if max_connections < 1:
            raise ValueError("max_connections must be at least 1")
        self._timeout, self._retry_for, self._max_connections = timeout, retry_for, max_connections
        self._current = random.randrange(len(self._nodes))  # it stays with a node until that fails
        self._pools: dict[int, _Pool] = {}  # by process ID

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
        pool, call = self._pool(), _Call(id, path, body, fields)
        while True:
            if not pool.turns.acquire(timeout=max(deadline - time.monotonic(), self._timeout)):
                raise call.error("all of the producer's connections stayed busy")
            try:
                if self._try_nodes(pool, call, deadline):
                    return id
            finally:
                pool.turns.release()
            wait = max(pause * random.uniform(0.5, 1), call.retry_after)
            if call.untrusted or time.monotonic() + wait >= deadline:  # no wait mends a certificate
                raise call.error()
            time.sleep(wait)
            pause, call.retry_after = min(2 * pause, 2), 0

    def close(self) -> None:
        """Closes the idle connections. The producer stays usable."""
        pool = self._pool()
        for node in range(len(self._nodes)):
            while connection := pool.take_idle(node):
                connection.close()

    def _pool(self) -> _Pool:
        # A forked process must not use its parent's sockets: it could read the parent's response.
        pid = os.getpid()
        return self._pools.get(pid) or self._pools.setdefault(pid, _Pool(self._max_connections))

    def _try_nodes(self, pool: _Pool, call: _Call, deadline: float) -> bool:
        """Makes an attempt at each node in turn, and reports whether one has stored the job."""
        first = self._current
        for turn in range(len(self._nodes)):
            node = (first + turn) % len(self._nodes)
            host = self._nodes[node].netloc
            try:
                response, text = self._post(pool, node, call)
            except (OSError, http.client.HTTPException) as error:
                call.untrusted |= isinstance(error, ssl.SSLCertVerificationError)
                call.failures[host] = str(error) or type(error).__name__
            else:
                if call.judge(host, response, text):
                    self._current = node
                    return True
            if time.monotonic() >= deadline:
                break
        return False

    def _post(self, pool: _Pool, node: int, call: _Call) -> tuple[http.client.HTTPResponse, bytes]:
        url = self._nodes[node]
        while True:
            idle = pool.take_idle(node)
            connection = idle or self._connect(url)  # a failure here stores nothing
            try:
                response, text = _exchange(connection, url.path.rstrip("/") + call.path, call)
            except (OSError, http.client.HTTPException) as error:
                connection.close()
                call.maybe_stored = True
                # The loss of a connection that was idle says nothing about its node.
                if not idle or isinstance(error, socket.timeout):
                    raise
            else:
                pool.put_idle(node, connection)
                return response, text

    def _connect(self, url: urllib.parse.SplitResult) -> http.client.HTTPConnection:
        connection = (
            http.client.HTTPSConnection(url.netloc, timeout=self._timeout, context=self._tls)
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc, timeout=self._timeout)
        )
        connection.connect()
        return connection


@dataclasses.dataclass
class _Call:
    """One call of produce: its request, and what its attempts have found."""

    id: str
    path: str
    body: bytes
    headers: dict[str, str | bytes]
    failures: dict[str, str] = dataclasses.field(default_factory=dict)  # the last one of each node
    code: str | None = None
    maybe_stored: bool = False
    untrusted: bool = False  # a node's certificate was refused
    retry_after: int = 0

    def judge(self, host: str, response: http.client.HTTPResponse, text: bytes) -> bool:
        """Reports whether the job is on disk, and raises if no node would respond otherwise."""
        status, header = response.status, response.headers.get
        if status == 202 and header("X-Narad-Id"):  # a proxy's success does not count
            return True
        self.code, outcome = header("X-Narad-Error-Code"), header("X-Narad-Outcome")
        self.maybe_stored |= outcome != "no_effect" if outcome else status // 100 != 4
        self.failures[host] = f"{status} {_error_text(text) or response.reason}"
        if status == 501 or (status < 500 and status not in (408, 429)):
            self.failures = {host: self.failures[host]}
            raise self.error()
        if (advice := header("Retry-After", "")).isdecimal():
            self.retry_after = max(self.retry_after, int(advice))
        return False

    def error(self, *reasons: str) -> ProduceError:
        text = "; ".join([*reasons, *(f"{host}: {why}" for host, why in self.failures.items())])
        return ProduceError(text, self.id, self.code, self.maybe_stored)


class _Pool:
    """The connections of one process. A call uses them only while it has one of the turns."""

    def __init__(self, size: int) -> None:
        self.turns = threading.Semaphore(size)
        self._idle: dict[int, list[tuple[http.client.HTTPConnection, float]]] = {}  # by node

    def put_idle(self, node: int, connection: http.client.HTTPConnection) -> None:
        if connection.sock:
            self._idle.setdefault(node, []).append((connection, time.monotonic()))

    def take_idle(self, node: int) -> http.client.HTTPConnection | None:
        while True:
            try:
                connection, since = self._idle[node].pop()
            except LookupError:
                return None
            if time.monotonic() - since < _MAX_IDLE and _is_silent(connection.sock):
                return connection
            connection.close()


def _is_silent(sock: socket.socket) -> bool:
    """Reports whether the other end has neither closed a socket nor sent anything."""
    timeout = sock.gettimeout()
    sock.setblocking(False)
    try:
        sock.recv(1)
    except OSError as error:
        return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
    finally:
        sock.settimeout(timeout)
    return False


def _exchange(
    connection: http.client.HTTPConnection, path: str, call: _Call
) -> tuple[http.client.HTTPResponse, bytes]:
    uploaded = True
    try:
        connection.request("POST", path, call.body, call.headers)
    except (ConnectionError, ssl.SSLError):  # a node refuses without waiting for the whole body
        uploaded = False
    response = connection.getresponse()
    text = response.read()
    if not uploaded:
        connection.close()
    return response, text


def _read_password(path: str) -> str:
    with open(path, encoding="utf-8-sig") as file:
        password = file.read().strip("\n")
    if not password or password != password.strip() or "\n" in password:
        raise ValueError(f"{path} must have only the password: one line, without space around it")
    return password


def _error_text(body: bytes) -> str:
    try:
        return str(json.loads(body)["error"])
    except (ValueError, KeyError, TypeError):  # it is not from Narad
        return ""
