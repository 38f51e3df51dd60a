"""Sends numbered requests with docs/client.py until its input ends: python_load.py SEED CA_FILE TOKEN

It prints "NUMBER PROCESS" for each response, and exits with status 1 after any other outcome.
"""
import concurrent.futures
import itertools
import os
import pathlib
import ssl
import sys
import threading
import traceback

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "docs"))
import client

seed, ca_file, token = sys.argv[1:]
numbers, ended = itertools.count(), threading.Event()


def send(c):
    try:
        while not ended.wait(0.005):
            n = next(numbers)
            response = c.request("key%d" % n, "POST", "/count?key=key%d" % n, b"%d" % n, timeout=60)
            assert response.status == 200, response
            os.write(1, b"%d %s\n" % (n, response.body))
    except Exception:
        traceback.print_exc()
        os._exit(1)


with client.Client([seed], tls=ssl.create_default_context(cafile=ca_file), token=token, timeout=60) as c:
    with concurrent.futures.ThreadPoolExecutor() as threads:
        for _ in range(3):
            threads.submit(send, c)
        sys.stdin.read()
        ended.set()
