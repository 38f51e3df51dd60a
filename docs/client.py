#!/usr/bin/env python3
"""A ClusterKit client on Python's standard library. It sends each HTTP request to the owner of its key.

Copy this file into your program:

    tls = ssl.create_default_context(cafile="ca.pem")  # from "clusterkit keys show ca"
    with Client(["10.0.0.1:8080"], tls=tls) as client:
        response = client.request("alice", "POST", "/items?user=alice", b"milk")

Suppose that the owner of "alice" has just crashed. The connection is refused, so the request has not run, and the
client sends it to the next owner. Had the node crashed during the request, the client would raise Unknown, because only
you know whether a second run is harmless.

It follows the text of client/doc.go, so that that text and not the Go code is the specification. It opens no tunnels,
so it must reach every node. In a clone, "python3 docs/client.py" checks its routing against the vectors.
"""
import contextlib
import hashlib
import http.client
import ipaddress
import json
import os
import pathlib
import random
import secrets
import socket
import ssl
import threading
import time
import typing
import urllib.parse

CONNECT_SECONDS = 1  # A request then looks for the owner again, because the host may be lost.
FETCH_SECONDS = 3  # How long a node may take for the topology, beyond the wait of a long poll.
LONG_POLL_SECONDS = 30
POLL_SECONDS = 10  # Long polls do not suffice, because a node that is cut off reports no change.
IDLE_SECONDS = 30  # An older connection is not reused, because a firewall may have dropped it.
MAX_IDLE_CONNECTIONS = 16  # for each node
MAX_BODY_BYTES = 64 << 20
NETWORK_ERRORS = (OSError, http.client.HTTPException)

M64 = (1 << 64) - 1
P1, P2, P3 = 11400714785074694791, 14029467366897019727, 1609587929392839161
P4, P5 = 9650029242287828579, 2870177450012600261


def rotl(x, r):
    return ((x << r) | (x >> (64 - r))) & M64


def xxh64_round(acc, lane):
    return rotl((acc + lane * P2) & M64, 31) * P1 & M64


def xxhash64(b):
    i, n = 0, len(b)
    if n >= 32:
        v = [(P1 + P2) & M64, P2, 0, -P1 & M64]
        while i + 32 <= n:
            v = [xxh64_round(a, int.from_bytes(b[i + 8 * k:i + 8 * k + 8], "little")) for k, a in enumerate(v)]
            i += 32
        h = (rotl(v[0], 1) + rotl(v[1], 7) + rotl(v[2], 12) + rotl(v[3], 18)) & M64
        for a in v:
            h = ((h ^ xxh64_round(0, a)) * P1 + P4) & M64
    else:
        h = P5
    h = (h + n) & M64
    while i + 8 <= n:
        h = (rotl(h ^ xxh64_round(0, int.from_bytes(b[i:i + 8], "little")), 27) * P1 + P4) & M64
        i += 8
    if i + 4 <= n:
        h = (rotl(h ^ int.from_bytes(b[i:i + 4], "little") * P1 & M64, 23) * P2 + P3) & M64
        i += 4
    for c in b[i:]:
        h = rotl(h ^ c * P5 & M64, 11) * P1 & M64
    h = (h ^ h >> 33) * P2 & M64
    h = (h ^ h >> 29) * P3 & M64
    return h ^ h >> 32


def fnv1a(b):
    h = 2166136261
    for c in b:
        h = (h ^ c) * 16777619 & 0xFFFFFFFF
    return h


def md5(b):
    return int.from_bytes(hashlib.md5(b).digest()[:4], "big")


HASHES = {("xxhash64", "uint64"): xxhash64, ("fnv1a", "uint32"): fnv1a, ("md5", "big_endian_uint32"): md5}


class Incompatible(Exception):
    """The topology has a format that this client does not know. Upgrade the client."""


class Unavailable(Exception):
    """The request has not run."""


class Unknown(Exception):
    """The request may have run. Repeat it only if it is idempotent."""


class Response(typing.NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def hash_tag(key):
    """Returns the part of a key that selects its partition in a table, or in a route with hash tags."""
    tag, closed, _ = key.partition("{")[2].partition("}")
    return tag if tag and closed else key


def address_of(node, service):
    """Returns the address of a node's service, or "". The service "" is the API, which also stands in for "http"."""
    address = (node.get("services") or {}).get(service, "")
    return address or (node["ip"] if service in ("", "http") else "")


def check_format(document):
    """Raises Incompatible if a client would have to guess the partition of a key."""
    if document.get("format", 1) != 1:
        raise Incompatible("the document has format %s" % document["format"])
    config, partitions = document["hash_config"], document["cluster"]["partition_map"]["partitions"]
    if ((config.get("algorithm"), config.get("encoding")) not in HASHES or config.get("seed", 0) != 0
            or config.get("format") != "partition-%d" or config["modulo"] != len(partitions) or not partitions):
        raise Incompatible(config)
    for i in range(config["modulo"]):
        if "partition-%d" % i not in partitions:
            raise Incompatible("partition-%d is missing" % i)


def partition_of(document, key):
    """Returns the partition of a key, in a document that has passed check_format."""
    config = document["hash_config"]
    number = HASHES[config["algorithm"], config["encoding"]](key.encode())
    return document["cluster"]["partition_map"]["partitions"]["partition-%d" % (number % config["modulo"])]


def nodes_of(document):
    return {n["id"]: n for n in document["cluster"]["nodes"]}


def route(document, service, key):
    """Returns the partition of the key, whom to write to, and whom to read from besides."""
    check_format(document)
    p, nodes = partition_of(document, key), nodes_of(document)
    primary = nodes.get(p["primary_node"])
    replicas = [nodes[r] for r in p["replica_nodes"] if r in nodes and nodes[r]["status"] == "active"]
    return {"partition": p["id"], "epoch": p["epoch"], "primary": address_of(primary, service) if primary else "",
            "replicas": [address_of(r, service) for r in replicas]}


class Client:
    """Follows the topology of one cluster in three threads, until you close it. It is safe for concurrent use.
    Each process needs its own, so a worker of gunicorn or multiprocessing creates one after the fork.

    seeds has the host:port of the API of some nodes. tls is an ssl.SSLContext, which may have a client certificate.
    token goes only to the API, and only over TLS or loopback, unless insecure_token is set. Requests go to the entry of
    Options.Services that service names. Set plain_service if that server has no TLS although the API does. Set
    hash_tags for a table, or a route with hash tags.

    The constructor raises Unavailable if no seed has responded within timeout seconds.
    """

    def __init__(self, seeds, *, tls=None, token=None, insecure_token=False, service="http", plain_service=False,
                 hash_tags=False, timeout=10):
        seeds = seeds if isinstance(seeds, str) else list(seeds)
        if isinstance(seeds, str) or not seeds or any("/" in seed for seed in seeds):
            raise ValueError('seeds is %r: pass a list such as ["10.0.0.1:8080"]' % (seeds,))
        self.document = None  # The latest topology. It is replaced, and never modified.
        self._pid = os.getpid()  # The child of a fork has none of the threads, and shares the parent's connections.
        self._seeds, self._tls, self._insecure_token = seeds, tls, insecure_token
        self._token = token and token.strip()  # A file ends with a newline.
        self._service, self._service_tls, self._hash_tags = service, None if plain_service else tls, hash_tags
        self._refresh, self._closed = threading.Event(), threading.Event()
        self._changed = threading.Condition()  # It guards document and the following fields.
        self._etag, self._has_identity, self._fetch_error = None, False, None
        self._watched = [None, None]  # the address of each long poll
        self._idle = {}  # for each process, its connections and since when they are idle
        self._busy = {}  # for each socket that waits for a response, the ID of its node, or None for the API
        deadline = time.monotonic() + timeout
        while not self._fetch_any():
            if isinstance(self._fetch_error, Incompatible):
                raise self._fetch_error
            if time.monotonic() >= deadline:
                raise Unavailable("no seed has sent the topology: %s" % self._fetch_error) from self._fetch_error
            time.sleep(0.1)
        for target, args in (self._poll, ()), (self._watch, (0,)), (self._watch, (1,)):
            threading.Thread(target=target, args=args, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        """Closes all connections. The requests in flight raise Unknown."""
        if self._pid != os.getpid():
            return
        with self._changed:
            self._closed.set()
            self._refresh.set()
            self._review()

    def request(self, key, method, path, body=None, headers=None, timeout=10):
        """Sends a request to the primary of key, and returns its Response, or raises Unavailable or Unknown.

        It tries again until timeout seconds have passed, but only while the request has certainly not run. It returns
        any other response as it is, including the 502 and 504 of a route, whose handler may have run.
        """
        if not key or not isinstance(key, str) or not isinstance(body, bytes | None):
            raise ValueError("pass a str that is not empty as the key, and bytes or None as the body")
        if self._pid != os.getpid():
            raise RuntimeError("the client belongs to the parent process: create one after the fork")
        key = hash_tag(key) if self._hash_tags else key
        deadline, failures = time.monotonic() + timeout, 0
        while True:
            document = self.document
            try:
                return self._attempt(key, method, path, body, headers or {}, deadline)
            except Unknown:
                self._refresh.set()
                raise
            except Unavailable as error:
                self._refresh.set()
                failures += 1
                self._await_change(document, min(backoff(failures, 0.5), deadline - time.monotonic()))
                is_untrusted = isinstance(error.__cause__, ssl.SSLCertVerificationError)
                if is_untrusted or self._closed.is_set() or time.monotonic() >= deadline:
                    if self._fetch_error:
                        error.add_note("The topology may be out of date: %s" % self._fetch_error)
                    raise

    def _attempt(self, key, method, path, body, headers, deadline):
        process = self._owner(key)
        node_id, _, address = process
        try:
            connection = self._reuse(process) or connect(address, self._service_tls, deadline)
        except NETWORK_ERRORS as error:
            raise Unavailable("%s: %s" % (node_id, error)) from error
        attempt = secrets.token_hex(16)
        try:
            with self._track(connection, node_id):
                if self._owner(key) != process or time.monotonic() >= deadline:
                    raise Unavailable("the owner changed or the time ran out while the client connected")
                response = exchange(connection, method, path, body, {**headers, "Clusterkit-Attempt": attempt},
                                    deadline)
        except http.client.InvalidURL as error:
            raise ValueError("%s: quote it with urllib.parse" % error) from error
        except NETWORK_ERRORS as error:
            raise Unknown("%s: %r" % (node_id, error)) from error
        self._keep(process, connection)
        if response.headers["Clusterkit-Refused"] == attempt:  # Status 503 proves nothing: a handler may relay it.
            raise Unavailable("%s: %s" % (node_id, response.body[:200].decode(errors="replace").strip()))
        return response

    def _owner(self, key):
        """Returns the process that owns a key. A restart changes it, so the client then opens new connections."""
        if self._closed.is_set():
            raise Unavailable("the client is closed")
        document = self.document
        partition = partition_of(document, key)
        node = nodes_of(document).get(partition["primary_node"])
        if not node or node.get("failed"):
            raise Unavailable("%s has no primary" % partition["id"])
        if not address_of(node, self._service):
            raise Unavailable("%s has no service %r: add it to Options.Services" % (node["id"], self._service))
        return self._process(node)

    def _process(self, node):
        return node["id"], node.get("incarnation"), address_of(node, self._service)

    def _reuse(self, process):
        with self._changed:
            while self._idle.get(process):
                connection, since = self._idle[process].pop()
                if time.monotonic() - since < IDLE_SECONDS and is_open(connection.sock):
                    return connection
                connection.close()
        return None

    def _keep(self, process, connection):
        with self._changed:
            idle = self._idle.setdefault(process, [])
            if connection.sock and len(idle) < MAX_IDLE_CONNECTIONS and not self._closed.is_set():
                idle.append((connection, time.monotonic()))
            else:
                connection.close()

    @contextlib.contextmanager
    def _track(self, connection, node_id):
        """Lets _review interrupt the use of a connection, and closes the connection after an exception."""
        sock = connection.sock
        with self._changed:
            self._busy[sock] = node_id
        try:
            yield
        except BaseException:
            connection.close()
            raise
        finally:
            with self._changed:
                del self._busy[sock]

    def _review(self):
        """Closes the connections to former processes, and stops waiting for failed nodes. The caller has the lock."""
        nodes, is_closed = nodes_of(self.document), self._closed.is_set()
        current = {self._process(n) for n in nodes.values() if n["status"] == "active" and not is_closed}
        for process in self._idle.keys() - current:
            for connection, _ in self._idle.pop(process):
                connection.close()
        for sock, node_id in self._busy.items():
            if is_closed or nodes.get(node_id, {}).get("failed"):
                with contextlib.suppress(OSError):  # It is closed already.
                    socket.socket.shutdown(sock, socket.SHUT_RDWR)  # That of SSLSocket is not safe during a read.
        self._changed.notify_all()

    def _await_change(self, document, seconds):
        with self._changed:
            self._changed.wait_for(lambda: self.document is not document or self._closed.is_set(), seconds)

    def _poll(self):
        while not self._closed.wait(0.05):  # Many failed attempts thus cause few fetches.
            self._refresh.wait(POLL_SECONDS)
            self._refresh.clear()
            self._fetch_any()

    def _watch(self, slot):
        """Keeps a long poll open, on another node than the other slot. A hung node cannot report its own failover."""
        failures = 0
        while not self._closed.is_set():
            with self._changed:
                document, began = self.document, time.monotonic()
                address = next((a for a in self._sources() if a != self._watched[1 - slot]), None)
                self._watched[slot] = address
            if address:
                self._fetch(address, LONG_POLL_SECONDS)
            if self.document is not document or time.monotonic() - began >= FETCH_SECONDS:
                failures = 0
            else:
                failures += 1
                self._await_change(document, backoff(failures, 2))

    def _sources(self):
        """Returns the addresses of the active nodes in random order, and then the seeds."""
        nodes = nodes_of(self.document).values() if self.document else ()
        addresses = [n["ip"] for n in nodes if n["status"] == "active"]
        random.shuffle(addresses)
        return list(dict.fromkeys(addresses + self._seeds))

    def _fetch_any(self):
        return any(self._fetch(address) for address in self._sources())

    def _fetch(self, address, wait=0):
        """Adopts the topology of a node if it is newer. Reports whether the node is up to date."""
        with self._changed:
            known, etag = self.document, self._etag
        path = "/cluster?version=%d&wait=%ds" % (known["cluster"]["version"], wait) if wait else "/cluster"
        try:
            response = self._get_with_token(address, path, {"If-None-Match": etag} if etag else {}, wait)
            if response.status == 200:
                self._adopt(json.loads(response.body), response.headers)
            elif response.status != 304 or not known:
                raise Unavailable("GET /cluster returned %d: %s" % (response.status, response.body[:200]))
        except Incompatible as error:
            self._fetch_error = error
        except (*NETWORK_ERRORS, Unavailable, ValueError, LookupError, TypeError, AttributeError) as error:
            self._fetch_error = Unavailable("%s: %r" % (address, error))  # Another server may send any JSON.
        else:
            self._fetch_error = None
            return True
        return False

    def _adopt(self, document, headers):
        check_format(document)
        new = document["cluster"]
        with self._changed:
            old = self.document["cluster"] if self.document else {"id": new["id"], "version": -1}
            if new["id"] != old["id"]:
                raise Unavailable("the node belongs to another cluster: to use that one, create a new client")
            if new["version"] < old["version"]:
                raise Unavailable("the node has an old topology")
            if new["version"] > old["version"]:
                self.document, self._etag = document, headers["ETag"]
                self._has_identity = "Clusterkit-Forwarding" in headers
                self._review()

    def _get_with_token(self, address, path, headers, wait):
        """Sends the token only if a node asks for it, because another server may have taken over its address."""
        if address not in self._seeds:  # The nodes of other clusters then send no challenge.
            headers["Clusterkit-Cluster-Id"] = self.document["cluster"]["id"]
        if not self._token:
            return self._get(address, path, headers, wait)
        response = self._get(address, path, {**headers, "Clusterkit-Has-Token": "true"}, wait)
        if response.status != 401 or response.headers["WWW-Authenticate"] != 'Bearer realm="clusterkit"':
            return response
        if not (self._tls or self._insecure_token or is_loopback(address)):
            raise Unavailable("the token would travel in plain text: pass tls, or insecure_token on a trusted network")
        if address not in self._seeds and self._has_identity:
            self._check_identity(address)
        return self._get(address, path, {**headers, "Authorization": "Bearer " + self._token}, wait)

    def _check_identity(self, address):
        cluster = self.document["cluster"]
        for node in cluster["nodes"]:
            if node["ip"] == address and node["status"] == "active":
                query = urllib.parse.urlencode({"cluster": cluster["id"], "node": node["id"]})
                if json.loads(self._get(address, "/identity?" + query, {}, 0).body)["match"] is True:
                    return
        raise Unavailable("the address does not lead to the node that advertises it")

    def _get(self, address, path, headers, wait):
        if self._closed.is_set():
            raise Unavailable("the client is closed")
        deadline = time.monotonic() + FETCH_SECONDS + wait
        with contextlib.closing(connect(address, self._tls, deadline)) as connection, self._track(connection, None):
            if self._closed.is_set():  # close has missed this connection.
                raise Unavailable("the client is closed")
            return exchange(connection, "GET", path, None, headers, deadline)


def connect(address, tls, deadline):
    timeout = min(CONNECT_SECONDS, time_left(deadline))
    if tls:
        connection = http.client.HTTPSConnection(address, timeout=timeout, context=tls)
    else:
        connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.connect()
    except BaseException:
        connection.close()
        raise
    return connection


def exchange(connection, method, path, body, headers, deadline):
    """Sends a request on an open connection, and reads the whole response."""
    sock = connection.sock  # The connection forgets it if the response is the last one.
    sock.settimeout(time_left(deadline))
    connection.request(method, path, body, headers)
    sock.settimeout(time_left(deadline))
    with connection.getresponse() as response:
        content = bytearray()
        while not response.isclosed() and response.length != 0:
            sock.settimeout(time_left(deadline))
            content += response.read1(1 << 16)
            if len(content) > MAX_BODY_BYTES:
                raise http.client.HTTPException("the response has more than %d bytes" % MAX_BODY_BYTES)
        if response.length:
            raise http.client.IncompleteRead(content, response.length)
        return Response(response.status, response.headers, bytes(content))


def is_open(sock):
    """Reports whether an idle connection is usable. A request on one that the node has closed would raise Unknown."""
    sock.settimeout(0)
    try:
        sock.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
    return False


def is_loopback(address):
    host = urllib.parse.urlsplit("//" + address).hostname
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def time_left(deadline):
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError("timed out")
    return seconds


def backoff(failures, limit):
    """Returns a delay that doubles from 10 ms up to limit. It is random, so that clients do not retry together."""
    return min(0.005 * 2 ** min(failures, 20), limit) * random.uniform(0.5, 1)


def check():
    here = pathlib.Path(__file__).resolve().parent.parent
    by_name = {name: f for (name, _), f in HASHES.items()}
    count = 0
    for v in json.loads((here / "ring/testdata/vectors.json").read_text(encoding="utf-8"))["vectors"]:
        h = by_name[v["algorithm"]](v["key"].encode())
        assert h == int(v["hash"]), v
        for modulo, partition in v["partitions"].items():
            assert h % int(modulo) == partition, v
            count += 1
    for c in json.loads((here / "client/testdata/routing.json").read_text(encoding="utf-8"))["cases"]:
        for want in c.get("keys", [{"key": "any"}]):
            try:
                got = route(c["document"], c["service"], want["key"])
            except Incompatible:
                got = None
            if c.get("incompatible"):
                assert got is None, c["name"]
            else:
                assert got == {k: v for k, v in want.items() if k != "key"}, (c["name"], want, got)
            count += 1
    print(count, "vectors hold")


if __name__ == "__main__":
    check()
