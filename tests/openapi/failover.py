"""Reserves and creates volumes at one address while the leader changes. `failover` starts it."""

import json
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module, invalidate_caches
from pathlib import Path
from threading import Event

import httpx

HOLDFAST, PORT = sys.argv[1], int(sys.argv[2])
MASTERS, AGENT = ["127.0.0.11", "127.0.0.12", "127.0.0.13"], "127.0.0.14"
# HAProxy connects from this address, and followers from another.
PROXY_SOURCE = "127.0.0.99"
URL, CA, LOGIN = f"https://localhost:{PORT}", "out/clients/ca.pem", "out/clients/operator.json"
FAULTS = ["SIGKILL", "SIGSTOP", "transfer", "SIGTERM", "SIGKILL"]
# The status of a call whose connection failed, as curl reports it.
LOST = 0
processes = {}


def run(*words):
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout


def cli(line):
    return run(HOLDFAST, "--master", URL, "--tls-ca", CA, "--credential", LOGIN, *line.split())


def until(description, probe):
    deadline = time.monotonic() + 120
    while not (result := probe()):
        assert time.monotonic() < deadline, description
        time.sleep(0.05)
    return result


def start(name, *words):
    with open(f"{name}.log", "a") as log:
        processes[name] = subprocess.Popen(words, stdout=log, stderr=log)


def boot(host, kind="master", *flags):
    start(host, HOLDFAST, kind, "--config", f"out/hosts/{host}/{kind}.toml", *flags)


def secret():
    return json.loads(Path(LOGIN).read_text())["secret"]


def curl(path, *options, base=URL):
    """Returns the status, the body, and whether a follower forwarded the request."""
    words = ["curl", "-s", "-m", "90", "--cacert", CA, "-u", f"operator:{secret()}", *options]
    words += ["-w", "\n%{http_code}\n%header{holdfast-leader}", base + path]
    done = subprocess.run(words, check=False, capture_output=True, text=True)
    body, status, leader = done.stdout.rsplit("\n", 2)
    return LOST if done.returncode else int(status), body, bool(leader)


def read(path):
    status, body, _ = curl(path)
    assert status in (200, 503, LOST), (path, status, body)
    return json.loads(body) if status == 200 else []


def leader():
    return next((MASTERS[it["id"] - 1] for it in read("/api/v1/servers") if it["leader"]), None)


def are_all_ready():
    return all(curl("/ready", base=f"https://{it}:{PORT}")[0] == 200 for it in MASTERS)


def deploy():
    # This fails if a port is taken, so no request reaches another server.
    for host in ["127.0.0.1", *MASTERS]:
        socket.create_server((host, PORT)).close()
    flags = f"--masters {','.join(MASTERS)} --agents {AGENT} --port {PORT} --api-name localhost"
    run(HOLDFAST, "init", "--in-place", "--out", "out", *flags.split())
    manual = (Path(__file__).parents[2] / "docs/api/leader-discovery.md").read_text()
    config = manual.split("```haproxy\n")[1].split("```")[0]
    config = config.replace("*:5050", f"127.0.0.1:{PORT}").replace("/etc/haproxy/ca.pem", CA)
    for number, host in enumerate(MASTERS, 1):
        config = config.replace(f"10.0.0.{number}:5050", f"{host}:{PORT} source {PROXY_SOURCE}")
        boot(host)
    boot(AGENT, "agent", "--resources", "cpus:1;mem:64;disk:10000")
    Path("haproxy.cfg").write_text(config)
    until("the masters are ready", are_all_ready)
    start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg")
    document = until("HAProxy answers", lambda: read("/api/v1/openapi.json"))
    Path("api.json").write_text(json.dumps(document))
    flags = "--path api.json --meta none --output-path holdfast_client"
    run("openapi-python-client", "generate", *flags.split())
    invalidate_caches()
    return until("the agent registers", lambda: read("/api/v1/agents"))[0]["id"]


def with_curl(agent, kind, arguments, key):
    name = {"reserve": "reserve_resources", "create": "create_volumes"}[kind]
    call = {"type": name.upper(), name: {"agent_id": {"value": agent}, **arguments}}
    options = ["-H", f"Idempotency-Key: {key}", "-H", "Holdfast-Errors: json"]
    return curl("/api/v1", "--json", json.dumps(call), *options)


def with_generated_client(agent, kind, arguments, key):
    models = import_module("holdfast_client.models")
    transaction = import_module("holdfast_client.api.operations.apply_transaction")
    operation = {"agent_id": agent, "type": kind.upper(), kind: arguments}
    # A new connection for each call, so that all masters get some.
    with import_module("holdfast_client").Client(
        URL,
        headers={"Holdfast-Errors": "json"},
        verify_ssl=ssl.create_default_context(cafile=CA),
        timeout=90,
        httpx_args={"auth": ("operator", secret())},
    ) as client:
        try:
            response = transaction.sync_detailed(
                client=client,
                body=models.TransactionRequest.from_dict({"operations": [operation]}),
                idempotency_key=key,
                wait=models.ApplyTransactionWait.CHECKPOINTED,
            )
        except httpx.TransportError as error:
            return LOST, str(error), False
    assert response.parsed is not None, response
    return int(response.status_code), response.content, "holdfast-leader" in response.headers


class Writer:
    """Reserves 2 MiB for each volume of 1 MiB, in a role of its own."""

    def __init__(self, role, send, agent):
        self.role, self.send, self.agent = role, send, agent
        self.volumes, self.forwarded, self.statuses = 0, 0, Counter()

    def call(self, kind, **arguments):
        key = f"{self.role}-{kind}-{self.volumes}"

        def is_accepted():
            status, body, is_forwarded = self.send(self.agent, kind, arguments, key)
            assert status in (202, 503, 504, LOST), (key, status, body)
            self.statuses[status] += 1
            self.forwarded += is_forwarded
            return status == 202

        # The second time stands for a client that has lost the response.
        for _ in range(2):
            until(key, is_accepted)

    def write(self, stop):
        owner = {"type": "DYNAMIC", "role": self.role, "principal": "operator"}
        disk = {"name": "disk", "type": "SCALAR", "reservations": [owner]}
        while not stop.is_set():
            volume = {
                "persistence": {"id": f"v{self.volumes}", "principal": "operator"},
                "volume": {"container_path": "data", "mode": "RW"},
            }
            self.call("reserve", resources=[{**disk, "scalar": {"value": 2}}])
            self.call("create", volumes=[{**disk, "scalar": {"value": 1}, "disk": volume}])
            self.volumes += 1

    def verify(self):
        folder = Path(f"out/data/{AGENT}/agent/volumes/roles/{self.role}")
        until("each volume exists", lambda: len(list(folder.glob("v*"))) == self.volumes)
        [agent] = until("the agent is listed", lambda: read("/slaves"))["slaves"]
        assert agent["reserved_resources"][self.role]["disk"] == 2 * self.volumes, agent
        assert self.forwarded, "no call was forwarded"
        print(f"{self.role}: {self.volumes} volumes, each reserved and created once;", end=" ")
        print(f"statuses {dict(self.statuses)}, {self.forwarded} forwarded")


def fail_over(fault, wait_for_writes):
    old = until("a master leads", leader)
    if fault == "transfer":
        cli("server transfer-leader")
    else:
        processes[old].send_signal(signal.Signals[fault])
    new = until("another master leads", lambda: (now := leader()) != old and now)
    wait_for_writes()
    if fault == "SIGSTOP":
        processes[old].send_signal(signal.SIGCONT)
    elif fault != "transfer":
        processes[old].wait()
        boot(old)
    until("the masters are ready", are_all_ready)
    print(f"{fault}: {old} -> {new}", flush=True)


def verify_audit_log():
    """Every record names the caller and its address, whatever a client claims."""
    forged = ["-X", "PUT", "--json", '[{"role": "forged", "weight": 2}]']
    forged += ["-H", "Holdfast-Forwarded-For: 192.0.2.1:1"]
    files = f"out/hosts/{AGENT}/agent/host"
    until("the leader is called", lambda: curl("/weights", *forged)[0] == 200)
    forged += ["--cert", f"{files}.pem", "--key", f"{files}-key.pem"]
    until("the leader is called from an agent", lambda: curl("/weights", *forged)[0] == 200)
    records = until("the audit log", lambda: read("/api/v1/audit?limit=10000"))
    sources = {it["source"].split(":")[0] for it in records if it["principal"] == "operator"}
    assert sources == {PROXY_SOURCE}, sources


def main():
    agent, stop = deploy(), Event()
    writers = [Writer("curl", with_curl, agent), Writer("generated", with_generated_client, agent)]
    with ThreadPoolExecutor() as pool:
        jobs = [pool.submit(it.write, stop) for it in writers]

        def wait_for_writes():
            goals = [(it, it.volumes + 3) for it in writers]

            def is_reached():
                for job in jobs:
                    assert not job.done(), job.result()
                return all(it.volumes >= goal for it, goal in goals)

            until("both clients write", is_reached)

        try:
            for fault in FAULTS:
                wait_for_writes()
                fail_over(fault, wait_for_writes)
        finally:
            stop.set()
    for writer, job in zip(writers, jobs, strict=True):
        job.result()
        writer.verify()
    assert len(json.loads(cli("volume list -o json"))) == sum(it.volumes for it in writers)
    verify_audit_log()


signal.signal(signal.SIGTERM, signal.default_int_handler)
try:
    main()
finally:
    for process in processes.values():
        process.kill()
        process.wait()
