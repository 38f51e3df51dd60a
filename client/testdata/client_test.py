"""Tests docs/client.py against fake nodes on loopback. TestPythonClient_FollowsTheProtocol runs it."""
import copy
import http.server
import json
import os
import pathlib
import queue
import socket
import sys
import threading
import time
import unittest
import unittest.mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "docs"))
import client

PATIENCE = 60  # seconds, for what must happen even on a busy machine


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def respond(self, status, body=b"", headers=()):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **dict(headers)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        node = self.server
        node.gets.put((self.path, self.headers))
        if self.path.startswith("/identity"):
            return self.respond(200, json.dumps({"match": node.matches}).encode())
        if node.challenge and self.headers["Authorization"] != "Bearer secret":
            return self.respond(401, headers={"WWW-Authenticate": node.challenge})
        document = node.document
        etag = '"%s-%d"' % (document["cluster"]["id"], document["cluster"]["version"])
        if self.headers["If-None-Match"] == etag:
            return self.respond(304)
        self.respond(200, json.dumps(document).encode(), {"ETag": etag, "Clusterkit-Forwarding": "1"})

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.posts.append(self)
        self.server.script.pop(0)(self)


class Node(http.server.ThreadingHTTPServer):
    """The only node of a cluster. Each function of script serves one POST."""

    def __init__(self, *script):
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = "127.0.0.1:%d" % self.server_port
        self.script, self.posts, self.gets, self.challenge, self.matches = list(script), [], queue.Queue(), None, True
        self.document = {
            "cluster": {
                "id": "c1", "version": 1,
                "nodes": [{"id": "a", "ip": self.address, "status": "active", "services": None, "incarnation": 1}],
                "partition_map": {"partitions": {"partition-0": {"id": "partition-0", "primary_node": "a"}}}},
            "hash_config": {"algorithm": "xxhash64", "encoding": "uint64", "modulo": 1, "format": "partition-%d"}}
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def handle_error(self, *_):
        pass  # A client that closes interrupts its polls.

    def change(self, **fields):
        document = copy.deepcopy(self.document)
        document["cluster"]["version"] += 1
        document["cluster"]["nodes"][0].update(fields)
        self.document = document


def succeed(h):
    h.respond(200, b"done")


def refuse(h):
    h.respond(503, headers={"Clusterkit-Refused": h.headers["Clusterkit-Attempt"]})


def hang(h):
    h.rfile.read(1)


def hang_up(h):
    h.connection.shutdown(socket.SHUT_RDWR)


class ClientTest(unittest.TestCase):
    def node(self, *script):
        node = Node(*script)
        self.addCleanup(node.server_close)
        self.addCleanup(node.shutdown)
        return node

    def client(self, node, **options):
        return self.enterContext(client.Client([node.address], **{"timeout": PATIENCE, **options}))

    def post(self, c, timeout=PATIENCE):
        return c.request("key", "POST", "/", b"body", timeout=timeout)

    def wait_until(self, condition):
        deadline = time.monotonic() + PATIENCE
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.005)

    def test_repeats_a_refused_request(self):
        node = self.node(refuse, refuse, succeed)
        self.assertEqual(self.post(self.client(node)).body, b"done")
        self.assertEqual(len({h.client_address for h in node.posts}), 1)

    @unittest.skipUnless(hasattr(os, "fork"), "the system has no fork")
    def test_leaves_the_connections_to_the_parent_of_a_fork(self):
        node = self.node(succeed, succeed, succeed)
        c = self.client(node)
        self.post(c)
        pid = os.fork()
        if pid == 0:
            try:
                self.assertRaisesRegex(RuntimeError, "after the fork", self.post, c, 1)
                c.close()
                os._exit(0)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)
        self.assertEqual(self.post(c).body, b"done")
        self.assertEqual([h.client_address for h in node.posts], [node.posts[0].client_address] * 2)

    def test_accepts_a_token_as_a_file_has_it(self):
        node = self.node()
        node.challenge = 'Bearer realm="clusterkit"'
        self.assertIsNotNone(self.client(node, token="secret\r\n", timeout=0).document)

    def test_explains_a_wrong_seed_or_key(self):
        node = self.node()
        self.assertRaisesRegex(ValueError, "pass a list", client.Client, ["http://" + node.address], timeout=0)
        c = self.client(node)
        for key in b"key", 5:
            self.assertRaisesRegex(ValueError, "a str", c.request, key, "POST", "/")

    def test_returns_a_relayed_503(self):
        node = self.node(lambda h: h.respond(503, headers={"Clusterkit-Refused": "another attempt"}), succeed)
        self.assertEqual(self.post(self.client(node)).status, 503)

    def test_never_repeats_a_request_that_may_have_run(self):
        def truncate(h):
            h.respond(200, b"do", {"Content-Length": 4})
            hang_up(h)

        def truncate_chunks(h):
            h.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\ndo\r\n")
            hang_up(h)

        for fault in hang_up, truncate, truncate_chunks:
            node = self.node(fault, succeed)
            self.assertRaises(client.Unknown, self.post, self.client(node))
            self.assertEqual(len(node.posts), 1)

    def test_reads_every_kind_of_body(self):
        chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\ndo\r\n2\r\nne\r\n0\r\n\r\n"
        c = self.client(self.node(
            lambda h: h.wfile.write(chunked), lambda h: h.respond(204),
            lambda h: h.respond(200, b"done", {"Connection": "close"}),
            lambda h: (h.wfile.write(b"HTTP/1.1 200 OK\r\n\r\ndone"), hang_up(h)), succeed))
        self.assertEqual([self.post(c).body for _ in range(5)], [b"done", b"", b"done", b"done", b"done"])

    def test_gives_up_at_the_timeout(self):
        node = self.node(hang)
        self.assertRaises((client.Unknown, client.Unavailable), self.post, self.client(node), 0.1)
        node.change(failed=True)
        self.assertRaisesRegex(client.Unavailable, "no primary", self.post, self.client(node), 0.1)

    def test_stops_waiting_for_a_failed_node(self):
        node = self.node(lambda h: (node.change(failed=True), hang(h)))
        with self.assertRaises(client.Unknown) as raised:
            self.post(self.client(node))
        self.assertNotIsInstance(raised.exception.__cause__, TimeoutError)

    def test_opens_a_new_connection_after_a_restart(self):
        node = self.node(succeed, succeed)
        c = self.client(node)
        self.post(c)
        node.change(incarnation=2)  # The host has rebooted, so nothing has closed the old connection.
        self.wait_until(lambda: c.document == node.document)
        self.post(c)
        self.assertIsNot(node.posts[0], node.posts[1])

    def test_does_not_reuse_a_closed_connection(self):
        node = self.node(succeed, succeed)
        c = self.client(node)
        self.post(c)
        [[(connection, _)]] = c._idle.values()
        hang_up(node.posts[0])
        connection.sock.recv(1, socket.MSG_PEEK)  # This waits until the close has arrived.
        self.assertEqual(self.post(c).status, 200)

    def test_polls_with_the_version_and_the_etag(self):
        node = self.node()
        self.client(node)
        node.gets.get(timeout=PATIENCE)
        path, headers = node.gets.get(timeout=PATIENCE)
        self.assertEqual((path, headers["If-None-Match"]), ("/cluster?version=1&wait=30s", '"c1-1"'))

    def test_rejects_an_older_topology_and_another_cluster(self):
        for fields in {"version": 0}, {"id": "c2", "version": 9}:
            node = self.node()
            c, first = self.client(node), node.document
            node.document = {**first, "cluster": {**first["cluster"], **fields}}
            self.assertFalse(c._fetch(node.address))
            self.assertEqual(c.document, first)

    def test_refuses_a_newer_format(self):
        node = self.node()
        node.document["format"] = 2
        self.assertRaises(client.Incompatible, self.client, node)

    def test_sends_the_token_only_to_the_api_after_its_challenge(self):
        node = self.node(succeed)
        node.challenge = 'Bearer realm="clusterkit"'
        self.post(self.client(node, token="secret"))
        self.assertIsNone(node.gets.get()[1]["Authorization"])
        self.assertIsNone(node.posts[0].headers["Authorization"])

    def test_withholds_the_token(self):
        node = self.node()
        node.challenge = 'Bearer realm="proxy"'
        self.assertRaisesRegex(client.Unavailable, "401", self.client, node, token="secret", timeout=0)
        node.challenge = 'Bearer realm="clusterkit"'
        with unittest.mock.patch("client.is_loopback", return_value=False):
            self.assertRaisesRegex(client.Unavailable, "plain text", self.client, node, token="secret", timeout=0)
        seed = self.node()
        seed.change(ip=node.address)
        node.matches = False
        self.assertFalse(self.client(seed, token="secret")._fetch(node.address))
        self.assertEqual({headers["Authorization"] for _, headers in list(node.gets.queue)}, {None})

    def test_refuses_bad_input(self):
        c = self.client(self.node())
        self.assertRaises(ValueError, client.Client, "127.0.0.1:1")
        self.assertRaises(ValueError, c.request, "", "POST", "/")
        self.assertRaises(ValueError, c.request, "key", "POST", "/", iter([b"only once"]))
        self.assertRaises(ValueError, c.request, "key", "POST", "/a b")
        c.close()
        self.assertRaisesRegex(client.Unavailable, "closed", self.post, c)

    def test_hash_tag(self):
        for key, want in {"cart/{alice}/3": "alice", "{}{a}": "{}{a}", "{a": "{a", "a}": "a}", "{{a}}": "{a"}.items():
            self.assertEqual(client.hash_tag(key), want)

    def test_only_http_falls_back_to_the_api(self):
        node = {"ip": "api", "services": {"kv": "kv"}}
        self.assertEqual([client.address_of(node, s) for s in ("", "http", "kv", "other")], ["api", "api", "kv", ""])
        node["services"]["http"] = "server"
        self.assertEqual([client.address_of(node, s) for s in ("", "http")], ["api", "server"])


if __name__ == "__main__":
    unittest.main()
