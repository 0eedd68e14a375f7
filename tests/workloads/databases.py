"""A client for each example. All connect by name, to the examples' fixed ports.

`write` stores a key through a member, `read` returns that member's keys, and `size` the number of
members that the database itself counts.
"""

import base64
import http.client
import json
import logging
import os
import subprocess
import threading
from contextlib import closing, contextmanager
from pathlib import Path

from hosts import Failed, output, require

PASSWORD = "it's a \\secret"


def request(host, port, path, body=None):
    try:
        with closing(http.client.HTTPConnection(host, port, timeout=3)) as link:
            link.request("GET" if body is None else "POST", path, body if body is None else json.dumps(body))
            response = link.getresponse()
            require(response.status == 200, f"{host}{path}: {response.status}")
            return json.load(response)
    except (OSError, http.client.HTTPException) as error:
        raise Failed(f"{host}{path}: {error}") from error


class Etcd:
    service, files, dependency = "etcd", ("etcd",), None

    def write(self, host, key):
        request(host, 2379, "/v3/kv/put", {"key": base64.b64encode(key.encode()).decode()})

    def read(self, host):
        found = request(host, 2379, "/v3/kv/range", {"key": "AA==", "range_end": "AA=="})
        return [base64.b64decode(it["key"]).decode() for it in found.get("kvs", [])]

    def size(self, host):
        return len(request(host, 2379, "/v3/cluster/member/list", {})["members"])


class ZooKeeper:
    service, files, dependency = "zookeeper", ("zookeeper",), None

    @contextmanager
    def session(self, host):
        # Only this example installs kazoo.
        from kazoo.client import KazooClient
        from kazoo.exceptions import KazooException

        logging.getLogger("kazoo").setLevel(logging.CRITICAL)
        client = KazooClient(host)
        try:
            client.start(timeout=2)
            yield client
        except (KazooException, client.handler.timeout_exception) as error:
            raise Failed(f"{host}: {error!r}") from error
        finally:
            client.stop()
            client.close()

    def write(self, host, key):
        with self.session(host) as client:
            client.create_async("/" + key).get(timeout=5)

    def read(self, host):
        with self.session(host) as client:
            return client.get_children_async("/").get(timeout=5)

    def size(self, host):
        with self.session(host) as client:
            return client.command(b"conf").count(":participant")


class Sql:
    def write(self, host, key):
        self.sql(host, f"CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY); INSERT INTO t VALUES ({key})")

    def read(self, host):
        return self.sql(host, "SELECT k FROM t").split()


class Galera(Sql):
    service, files, dependency = "galera", ("galera",), None

    def sql(self, host, text):
        words = ["mariadb", "--no-defaults", "-h", host, "-u", "app", "app", "-Ne", text]
        return output(*words, timeout=5, env=os.environ | {"MYSQL_PWD": PASSWORD})

    def size(self, host):
        return int(self.sql(host, "SHOW STATUS LIKE 'wsrep_cluster_size'").split()[1])


class Postgres(Sql):
    service, files, dependency = "postgres", ("postgres",), None

    def sql(self, host, text):
        words = ["psql", "-XAt", "-h", host, "-U", "postgres", "-c", text]
        return output(*words, timeout=5, env=os.environ | {"PGPASSWORD": PASSWORD})

    def size(self, _host):
        return 1


class Archiving(Postgres):
    files = ("postgres-archive",)


class Patroni(Postgres):
    service, files, dependency = "patroni", ("etcd", "patroni"), "etcd"
    # All writes go to this name.
    primary = "primary.patroni.holdfast"

    def size(self, host):
        members = request(host, 8008, "/cluster")["members"]
        return sum(it["state"] in ("running", "streaming") for it in members)


class Hdfs:
    """Reads and writes go through the name node, whichever member is given."""

    service, files, dependency = "datanode", ("hdfs",), "namenode"
    namenode = "namenode-0.namenode.holdfast"

    def __init__(self):
        self.lock = threading.Lock()
        words = [Path(__file__).parent / "hdfs", "keys", f"hdfs://{self.namenode}:8020"]
        with open("client.log", "w") as log:
            self.client = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)

    def call(self, line):
        with self.lock:
            print(line, file=self.client.stdin, flush=True)
            answer = self.client.stdout.readline()
        require(answer.startswith("ok"), answer)
        return answer.split()[1:]

    def write(self, _host, key):
        self.call(key)

    def read(self, _host):
        return self.call("read")

    def size(self, _host):
        beans = request(self.namenode, 9870, "/jmx?qry=Hadoop:service=NameNode,name=FSNamesystemState")["beans"]
        require(beans, "the name node is starting")
        return beans[0]["NumLiveDataNodes"]


DATABASES = {it.__name__.lower(): it for it in (Etcd, ZooKeeper, Galera, Postgres, Archiving, Patroni, Hdfs)}
