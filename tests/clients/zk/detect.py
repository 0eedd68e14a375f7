"""kazoo finds the leader by its own recipes, and the next one after each kill -9.

detect.py HOLDFAST DIRECTORY [ROUNDS]
"""
import json
import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError, NodeExistsError, NoNodeError
from kazoo.recipe.watchers import ChildrenWatch, DataWatch

from cluster import fail, of_arguments, say, until


class Watcher:
    """One client that watches by the recipes, as monitors and drivers do."""

    def __init__(self, hosts):
        self.client = KazooClient(hosts=hosts + '/mesos', timeout=10)
        self.client.start(timeout=30)
        self.found = None
        self.seen = []
        ChildrenWatch(self.client, '/', self.listed)

    def listed(self, names):
        if names:
            DataWatch(self.client, '/' + min(names), self.described)

    def described(self, data, _stat):
        if data is None:
            return False
        leader = json.loads(data)['address']
        self.found = '%s:%d' % (leader['ip'], leader['port'])
        self.seen.append((time.monotonic(), self.found))


def check_reads(cluster, hosts):
    client = KazooClient(hosts=hosts, timeout=10)
    client.start(timeout=30)
    names = client.retry(client.get_children, '/mesos')
    if len(names) != 1 or not names[0].startswith('json.info_'):
        fail('/mesos holds %s' % names)
    data, stat = client.retry(client.get, '/mesos/' + names[0])
    info = json.loads(data)
    say('%s: %s' % (names[0], data.decode()))
    leader = cluster.leader()['http']
    if info['pid'] != 'master@' + leader or stat.dataLength != len(data):
        fail('the leader is %s' % leader)
    missing = {'id', 'ip', 'port', 'hostname', 'pid', 'version', 'address'} - set(info)
    if missing:
        fail('it lacks %s' % missing)
    if client.exists('/mesos').numChildren != 1 or client.exists('/nothing') is not None:
        fail('exists')
    if client.command(b'ruok') != 'imok':
        fail('ruok')
    client.sync('/mesos')
    client.ensure_path('/mesos')
    client.add_auth('digest', 'user:secret')
    for refused, write in [
        (NodeExistsError, lambda: client.create('/mesos')),
        (NoAuthError, lambda: client.create('/mesos/x', b'')),
        (NoAuthError, lambda: client.set('/mesos', b'')),
        (NoAuthError, lambda: client.delete('/mesos')),
        (NoNodeError, lambda: client.get('/nothing')),
    ]:
        try:
            write()
            fail('a write went through')
        except refused:
            pass
    client.stop()
    client.close()


def main():
    cluster = of_arguments()
    rounds = int(sys.argv[3]) if len(sys.argv) > 3 else 5
    hosts = cluster.zk()
    check_reads(cluster, hosts)
    # One client with each master alone and all others to go to, so that some lose their connection
    # and some do not.
    each = hosts.split(',')
    watchers = [Watcher(','.join(each[at:] + each[:at])) for at in range(len(each))]
    sessions = [watcher.client.client_id for watcher in watchers]
    times = []
    for _ in range(rounds):
        leader = cluster.leader()['http']
        until('all know the leader', lambda: all(w.found == leader for w in watchers))
        dead, at = cluster.kill_leader()
        leader = cluster.leader()['http']
        served = time.monotonic() - at
        for watcher in watchers:
            until('the next leader', lambda: watcher.found == leader)
            times.append(watcher.seen[-1][0] - at)
        say('killed %s, %s serves after %d ms, known after %s ms' % (
            dead['http'], leader, served * 1000, [int(t * 1000) for t in times[-len(watchers):]]))
        cluster.resume()
    if sessions != [watcher.client.client_id for watcher in watchers]:
        fail('sessions did not survive')
    for watcher in watchers:
        watcher.client.stop()
        watcher.client.close()
    say('kazoo: %d changes of leader, known after %d ms at the latest' % (
        rounds, max(times) * 1000))


main()
