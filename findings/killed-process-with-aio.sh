#!/usr/bin/env bash
# Software: Linux 6.18 and Debian's libaio 0.3.113, which databases use for asynchronous file I/O.
# Expected: the TCP connections of a killed process close immediately, whatever file I/O it has done.
# Observed: if the process has an AIO context, even an idle one, they close 10 to 40 ms later. The kernel releases a
#           process's memory before its sockets, and that step waits until the context can no longer be in use.
#           Peers cannot detect the crash during that time.
#
# Requires Python 3 and access to Debian's packages. The script runs in a temporary directory, prints its
# measurements, and fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
(cd "$dir" && apt-get -q -o APT::Sandbox::User=root download libaio1 >/dev/null && dpkg-deb -x libaio1_*.deb .)
export LIBAIO=$(find "$dir" -name 'libaio.so.1' | head -n 1)
echo "Linux $(uname -r), $(cd "$dir" && ls libaio1_*.deb)"
cat >"$dir/process.py" <<'PY'
import ctypes, os, socket, sys, time

conn = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
queue = ctypes.c_void_p()
if sys.argv[2] == "queue" and ctypes.CDLL(os.environ["LIBAIO"]).io_setup(1, ctypes.byref(queue)) != 0:
    sys.exit("io_setup failed")
conn.sendall(b"ready")
time.sleep(60)
PY
cat >"$dir/watch.py" <<'PY'
import os, signal, socket, statistics, subprocess, sys, time

def ends_after(kind):
    """How long, in ms, a connection of a process stays open once that is killed."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        process = subprocess.Popen([sys.executable, os.path.join(sys.path[0], "process.py"), str(server.getsockname()[1]), kind])
        server.settimeout(20)
        conn, _ = server.accept()
        conn.settimeout(20)
        conn.recv(5, socket.MSG_WAITALL)
        began = time.monotonic()
        process.send_signal(signal.SIGKILL)
        conn.recv(1)
        took = 1000 * (time.monotonic() - began)
        process.wait()
        return took

took = {"none": [], "queue": []}
for _ in range(15):
    for kind in took:
        took[kind].append(ends_after(kind))
none, queue = (statistics.median(took[kind]) for kind in ("none", "queue"))
print(f"connections end {none:.1f} ms after the kill, and {queue:.1f} ms after it where the process has a queue")
sys.exit(0 if queue > 3 * none and queue > none + 5 else "this is new; they ended much later with a queue")
PY
python3 "$dir/watch.py"
