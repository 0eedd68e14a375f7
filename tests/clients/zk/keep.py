"""A framework of unmodified pymesos that knows one address keeps its id, its task and its volume
while leaders are killed under it.

keep.py HOLDFAST DIRECTORY zk|one|HOST:PORT [ROUNDS]

`zk` is the cluster as if it were a ZooKeeper, `one` the master that leads at the start.
"""
import getpass
import logging
import sys
import threading
import time
from http.client import HTTPException

from pymesos import MesosSchedulerDriver, Scheduler

from cluster import fail, of_arguments, say, until

logging.getLogger('pymesos').setLevel('CRITICAL')

ROLE = 'keeper'
TASK = 'keeper-task'
WANTED = {'cpus': 0.1, 'mem': 32, 'disk': 32}
ENDED = {'TASK_FAILED', 'TASK_LOST', 'TASK_ERROR', 'TASK_DROPPED', 'TASK_GONE', 'TASK_FINISHED'}


def reserved(name, amount):
    return {'name': name, 'type': 'SCALAR', 'scalar': {'value': amount},
            'reservations': [{'type': 'DYNAMIC', 'role': ROLE}]}


def volume():
    disk = {'persistence': {'id': 'kept'}, 'volume': {'container_path': 'data', 'mode': 'RW'}}
    return dict(reserved('disk', WANTED['disk']), disk=disk)


class Keeper(Scheduler):
    def __init__(self):
        self.lock = threading.Lock()
        self.subscriptions = []
        self.is_launched = False
        self.is_ending = False
        self.is_clean = False
        self.states = []

    def registered(self, driver, framework_id, master_info):
        self.subscriptions.append((time.monotonic(), framework_id['value']))

    def reregistered(self, driver, master_info):
        self.subscriptions.append((time.monotonic(), driver.framework_id))

    def error(self, driver, message):
        fail('ERROR: ' + message)

    def resourceOffers(self, driver, offers):
        with self.lock:
            for offer in offers:
                try:
                    self.offered(driver, offer)
                except (OSError, HTTPException, RuntimeError):
                    # The leader died over it, and its offers with it.
                    pass

    def offered(self, driver, offer):
        free = {r['name'] for r in offer['resources']
                if not r.get('reservations') and r['type'] == 'SCALAR'
                and r['scalar']['value'] >= WANTED.get(r['name'], float('inf'))}
        kept = [r for r in offer['resources'] if r.get('reservations')]
        if not self.is_launched and free == set(WANTED):
            self.is_launched = True
            command = 'while :; do date +%s.%N >> data/beats; sleep 0.2; done'
            task = {'name': TASK, 'task_id': {'value': TASK}, 'agent_id': offer['agent_id'],
                    'command': {'value': command},
                    'resources': [reserved('cpus', 0.1), reserved('mem', 32), volume()]}
            driver.acceptOffers(offer['id'], [
                {'type': 'RESERVE', 'reserve': {
                    'resources': [reserved(*each) for each in sorted(WANTED.items())]}},
                {'type': 'CREATE', 'create': {'volumes': [volume()]}},
                {'type': 'LAUNCH', 'launch': {'task_infos': [task]}},
            ])
        elif self.is_ending and not self.is_clean and len(kept) == len(WANTED):
            self.is_clean = True
            driver.acceptOffers(offer['id'], [
                {'type': 'DESTROY', 'destroy': {'volumes': [volume()]}},
                {'type': 'UNRESERVE', 'unreserve': {
                    'resources': [reserved(*each) for each in sorted(WANTED.items())]}},
            ])
        else:
            driver.declineOffer(offer['id'], {'refuse_seconds': 1})

    def statusUpdate(self, driver, status):
        state = status['state']
        self.states.append(state)
        if state in ENDED or (state == 'TASK_KILLED' and not self.is_ending):
            fail('%s: %s' % (state, status.get('message')))


def volumes(cluster):
    """The volume wherever the leader lists it."""
    slaves = cluster.read('/slaves')['slaves']
    each = (r for slave in slaves for r in slave['reserved_resources_full'].get(ROLE, []))
    return [r['disk']['persistence']['id'] for r in each if 'persistence' in r.get('disk', {})]


def check(cluster, keeper, driver):
    """What the new leader has is what there was before."""
    keeper.states.clear()
    driver.reconcileTasks([{'task_id': {'value': TASK}}])
    until('TASK_RUNNING by reconciliation', lambda: 'TASK_RUNNING' in keeper.states)
    if len({framework_id for _, framework_id in keeper.subscriptions}) != 1:
        fail('the framework has other ids now: %s' % keeper.subscriptions)
    own = driver.framework_id
    tasks = [task for task in cluster.read('/tasks')['tasks'] if task['framework_id'] == own]
    if [(task['id'], task['state']) for task in tasks] != [(TASK, 'TASK_RUNNING')]:
        fail('tasks: %s' % tasks)
    until('the volume', lambda: volumes(cluster) == ['kept'])


def listen(driver):
    """When the driver was told of a leader, by its own detector."""
    told, take = [], driver.onNewMasterDetectedMessage

    def note(data):
        told.append(time.monotonic())
        take(data)
    driver.onNewMasterDetectedMessage = note
    return told


def main():
    cluster = of_arguments()
    master = sys.argv[3]
    if master == 'zk':
        master = 'zk://%s/mesos' % cluster.zk()
    elif master == 'one':
        master = cluster.leader()['http']
    rounds = int(sys.argv[4]) if len(sys.argv) > 4 else 10
    keeper = Keeper()
    framework = {
        'user': getpass.getuser(), 'name': 'keeper', 'hostname': 'localhost', 'roles': [ROLE],
        'failover_timeout': 600, 'checkpoint': True,
        'capabilities': [{'type': kind} for kind in (
            'MULTI_ROLE', 'RESERVATION_REFINEMENT', 'PARTITION_AWARE')]}
    driver = MesosSchedulerDriver(keeper, framework, master)
    told = listen(driver)
    driver.start()
    until('the task runs', lambda: 'TASK_RUNNING' in keeper.states)
    gaps, found = [], []
    for _ in range(rounds):
        before = len(keeper.subscriptions)
        dead, at = cluster.kill_leader()
        cluster.resume()
        until('the framework is back', lambda: len(keeper.subscriptions) > before)
        gaps.append(keeper.subscriptions[before][0] - at)
        found += [when - at for when in told if when > at][:1]
        check(cluster, keeper, driver)
        say('killed %s, framework back after %d ms' % (dead['http'], gaps[-1] * 1000))
    keeper.is_ending = True
    driver.killTask({'value': TASK})
    driver.reviveOffers()
    until('nothing is reserved', lambda: keeper.is_clean and not volumes(cluster))
    driver.stop()
    driver.join()
    say('pymesos by %s: %d leaders killed; id, task and volume kept; back after %d ms at the latest'
        % (master, rounds, max(gaps) * 1000))
    if found:
        say('its detector knew the next leader after %d ms at the latest' % (max(found) * 1000))


main()
