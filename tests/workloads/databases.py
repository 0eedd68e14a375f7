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
from contextlib import closing, contextmanager

import hosts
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

    def __init__(self):
        hosts.FLAGS.update(dict.fromkeys(hosts.AGENTS, "--backup-dirs /mnt/backups"))


class Patroni(Postgres):
    service, files, dependency = "patroni", ("etcd", "patroni"), "etcd"
    # All writes go to this name.
    primary = "primary.patroni.holdfast"

    def size(self, host):
        members = request(host, 8008, "/cluster")["members"]
        return sum(it["state"] in ("running", "streaming") for it in members)


class MySql(Sql):
    service, files, dependency = "mysql", ("mysql",), None
    primary = "primary.mysql.holdfast"

    def sql(self, host, text, user="app"):
        words = ["mysql", "--no-defaults", "--connect-timeout=1", "-h", host, "-u", user, "-Nse", text]
        return output(*words, *(["app"] if user == "app" else []), timeout=5, env=os.environ | {"MYSQL_PWD": PASSWORD})

    def size(self, host):
        states = self.sql(host, "SELECT member_state FROM performance_schema.replication_group_members", "peer").split()
        require(set(states) == {"ONLINE"}, f"the members are {states}")
        return len(states)


class Cassandra:
    """One session of the driver writes at QUORUM, to any node. A member reads at QUORUM too."""

    service, files, dependency = "cassandra", ("cassandra",), None

    def __init__(self):
        self.writer = None
        for number, host in enumerate(hosts.MASTERS + hosts.AGENTS):
            domain = {"fault_domain": {"region": {"name": "north"}, "zone": {"name": f"zone{number % 3}"}}}
            hosts.FLAGS[host] = f"--domain '{json.dumps(domain)}'"

    def connect(self, host, is_pinned):
        # Only this example installs the driver.
        from cassandra import ConsistencyLevel, policies
        from cassandra.auth import PlainTextAuthProvider
        from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile

        logging.getLogger("cassandra").setLevel(logging.CRITICAL)
        policy = policies.WhiteListRoundRobinPolicy([host]) if is_pinned else policies.RoundRobinPolicy()
        profile = ExecutionProfile(policy, consistency_level=ConsistencyLevel.QUORUM)
        return Cluster(
            [host],
            protocol_version=4,
            auth_provider=PlainTextAuthProvider("cassandra", PASSWORD),
            execution_profiles={EXEC_PROFILE_DEFAULT: profile},
            reconnection_policy=policies.ConstantReconnectionPolicy(1, None),
            idle_heartbeat_interval=2,
            idle_heartbeat_timeout=5,
        )

    def write(self, _host, key):
        try:
            if not self.writer:
                session = self.connect("cassandra.holdfast", is_pinned=False).connect()
                replication = "{'class': 'NetworkTopologyStrategy', 'north': 3}"
                session.execute(f"CREATE KEYSPACE IF NOT EXISTS app WITH replication = {replication}")
                session.execute("CREATE TABLE IF NOT EXISTS app.t (k int PRIMARY KEY)")
                self.writer = session
            self.writer.execute(f"INSERT INTO app.t (k) VALUES ({key})")
        # The driver's errors have no common base class.
        except Exception as error:
            raise Failed(repr(error)) from error

    def select(self, host, text):
        try:
            with self.connect(host, is_pinned=True) as cluster:
                return [str(row[0]) for row in cluster.connect().execute(text)]
        except Exception as error:
            raise Failed(f"{host}: {error!r}") from error

    def read(self, host):
        return self.select(host, "SELECT k FROM app.t")

    def size(self, host):
        racks = self.select(host, "SELECT rack FROM system.peers_v2")
        require(all(it.startswith("zone") for it in racks), f"the racks are {racks}")
        return len(racks) + 1


class Hdfs:
    """Reads and writes go through the active name node, whichever member is given."""

    service, files, dependency = "datanode", ("zookeeper", "hdfs"), "zookeeper"
    # In the order of their backups: each must have all that the one before refers to.
    services = ("namenode", "journalnode", "datanode")

    def __init__(self):
        self.clients = {}

    def call(self, kind, line):
        """Each kind of call has a process, so that reading does not pause the writes."""
        if kind not in self.clients:
            with open(f"{kind}.log", "w") as log:
                pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
                environment = os.environ | {"HADOOP_USER_NAME": "hdfs"}
                self.clients[kind] = subprocess.Popen(["hdfs", "keys"], text=True, env=environment, **pipes)
        print(line, file=self.clients[kind].stdin, flush=True)
        answer = self.clients[kind].stdout.readline()
        require(answer.startswith("ok"), answer)
        return answer.split()[1:]

    def write(self, _host, key):
        self.call("writer", key)

    def read(self, _host):
        return self.call("reader", "read")

    def bean(self, host, port, name):
        beans = request(host, port, f"/jmx?qry=Hadoop:service={name}")["beans"]
        require(beans, f"{host} is starting")
        return beans[0]

    def size(self, host):
        active = "primary.namenode.holdfast"
        if host.startswith("datanode"):
            return self.bean(active, 9870, "NameNode,name=FSNamesystemState")["NumLiveDataNodes"]
        if host.startswith("journalnode"):
            # Only those count that take the active name node's edits.
            status = self.bean(active, 9870, "NameNode,name=NameNodeInfo")["NameJournalStatus"]
            return status.count("(Written txid") - status.count("re-sync")
        names = [f"namenode-{index}.namenode.holdfast" for index in range(2)]
        return len({self.bean(it, 9870, "NameNode,name=NameNodeStatus")["State"] for it in names} & {"active", "standby"})


DATABASES = {
    it.__name__.lower(): it for it in (Etcd, ZooKeeper, Galera, Postgres, Archiving, Patroni, MySql, Cassandra, Hdfs)
}
