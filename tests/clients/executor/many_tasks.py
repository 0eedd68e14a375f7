"""One executor process runs 100 tasks while its agent is killed with kill -9 and started again,
twice. Scheduler and executor are written with UNMODIFIED pymesos.

usage: many_tasks.py HOLDFAST CLUSTER_DIR    (a cluster of `holdfast dev` that is this script's own)

Verified: each task is heard to finish exactly once and ran exactly once, all in one process;
messages go both ways before and after a restart; TEARDOWN asks the executor to end.
"""
import collections
import getpass
import glob
import json
import os
import signal
import subprocess
import sys
import threading
import time
import uuid

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, '..', 'common'))
from mesos_http import Steps, find_leader  # noqa: E402
from pymesos import MesosSchedulerDriver, Scheduler, decode_data, encode_data  # noqa: E402

HOLDFAST, DIR = sys.argv[1], sys.argv[2]
TASKS = int(os.environ.get('TASKS', '100'))
TIMEOUT = float(os.environ.get('TIMEOUT', '120'))
# The agent is killed when so many tasks have finished.
KILLS = [TASKS // 4, TASKS * 3 // 5]
TASK = {'cpus': 0.01, 'mem': 1}
TASKS_PER_OFFER = 8
TASKS_OPEN_MAX = 24
EXECUTOR = 'one-' + uuid.uuid4().hex[:8]
S = Steps('pymesos executor: %d tasks in one process, agent killed after %s' % (TASKS, KILLS))


def layout():
    with open(os.path.join(DIR, 'cluster.json')) as file:
        return json.load(file)


def room(offer):
    """How many tasks fit: what a task frees may be offered by itself."""
    free = collections.Counter()
    for resource in offer['resources']:
        if resource['name'] in TASK:
            free[resource['name']] += resource['scalar']['value']
    return min(int(free[name] / value + 0.001) for name, value in TASK.items())


def scalar(name, value):
    return {'name': name, 'type': 'SCALAR', 'scalar': {'value': value}}


class Launcher(Scheduler):
    def __init__(self):
        self.changed = threading.Condition()
        self.to_launch = collections.deque(range(TASKS))
        self.open = 0
        self.tries = 0
        self.statuses = collections.defaultdict(list)
        self.finished = 0
        self.heard = []
        self.agent_id = None

    def resourceOffers(self, driver, offers):
        for offer in offers:
            with self.changed:
                count = min(room(offer), TASKS_PER_OFFER, len(self.to_launch),
                            TASKS_OPEN_MAX - self.open)
                tasks = [self.task(offer, self.to_launch.popleft()) for _ in range(count)]
                self.open += len(tasks)
            if tasks:
                self.agent_id = offer['agent_id']
                driver.launchTasks(offer['id'], tasks, {'refuse_seconds': 0})
            else:
                driver.declineOffer(offer['id'], {'refuse_seconds': 0.1})

    def task(self, offer, number):
        self.tries += 1
        command = '%s %s' % (sys.executable, os.path.join(HERE, 'executor.py'))
        return {
            'name': 'task', 'task_id': {'value': '%d.%d' % (number, self.tries)},
            'agent_id': offer['agent_id'], 'data': encode_data(b'data-%d' % number),
            'resources': [scalar(name, value) for name, value in TASK.items()],
            'executor': {'executor_id': {'value': EXECUTOR}, 'command': {'value': command}},
        }

    def statusUpdate(self, driver, status):
        task, state = status['task_id']['value'], status['state']
        with self.changed:
            # The offer ended with the agent: the task was never launched, and is tried again.
            if status.get('reason') == 'REASON_INVALID_OFFERS':
                self.to_launch.append(int(task.split('.')[0]))
                self.open -= 1
                return
            if state not in ('TASK_STARTING', 'TASK_RUNNING', 'TASK_FINISHED'):
                S.fail('%s %s' % (task, json.dumps(status)))
            # One that was not acknowledged in time comes again, under the same name.
            if (status['uuid'], state) not in self.statuses[task]:
                self.statuses[task].append((status['uuid'], state))
                self.finished += state == 'TASK_FINISHED'
                self.open -= state == 'TASK_FINISHED'
            self.changed.notify_all()

    def frameworkMessage(self, driver, executor_id, agent_id, message):
        with self.changed:
            self.heard.append((executor_id['value'], decode_data(message)))
            self.changed.notify_all()

    def executorLost(self, driver, executor_id, agent_id, status):
        if self.finished < TASKS:
            S.fail('executor %s ended with status %s' % (executor_id['value'], status))

    def error(self, driver, message):
        S.fail('ERROR event: %s' % message)

    def wait(self, condition, what):
        with self.changed:
            if not self.changed.wait_for(condition, TIMEOUT):
                S.fail('timeout: %s; %d open, %d finished' % (what, self.open, self.finished))


def is_running(pid):
    try:
        with open('/proc/%d/stat' % pid) as file:
            return file.read().rsplit(')', 1)[1].split()[0] != 'Z'
    except OSError:
        return False


def restart_agent():
    agent = layout()['agents'][0]
    os.kill(agent['pid'], signal.SIGKILL)
    # `dev` leaves alone what still runs.
    wait_for(lambda: not is_running(agent['pid']), 'the end of the agent')
    subprocess.run([HOLDFAST, 'dev', '--detach', '--dir', DIR], check=True, stdout=subprocess.DEVNULL)
    S.ok('agent %d killed with kill -9, back as %d' % (agent['pid'], layout()['agents'][0]['pid']))


def exchange(driver, launcher, word):
    """A message that meets a restart is lost, as Mesos has it: it is said until it is answered."""
    expected = (EXECUTOR, b'heard ' + word)
    for _ in range(int(TIMEOUT)):
        driver.sendFrameworkMessage({'value': EXECUTOR}, launcher.agent_id, encode_data(word))
        with launcher.changed:
            if launcher.changed.wait_for(lambda: expected in launcher.heard, 1):
                return S.ok('MESSAGE both ways: %r' % word)
    S.fail('no answer to %r' % word)


def wait_for(find, what):
    deadline = time.time() + TIMEOUT
    while time.time() < deadline:
        found = find()
        if found:
            return found
        time.sleep(0.05)
    S.fail('timeout: %s' % what)


def lines():
    sandboxes = os.path.join(layout()['agents'][0]['work_dir'], 'slaves', '*', 'frameworks', '*',
                             'executors', EXECUTOR, 'runs', '*', 'ran')
    # The link `latest` leads to one that is there already.
    files = {os.path.realpath(path) for path in glob.glob(sandboxes)}
    if len(files) != 1:
        S.fail('the executor ran %d times: %s' % (len(files), files))
    with open(files.pop()) as file:
        return [line.split() for line in file]


def main():
    masters = [master['http'] for master in layout()['masters']]
    find_leader(masters)
    launcher = Launcher()
    framework = {'user': getpass.getuser(), 'name': 'many-tasks', 'checkpoint': True, 'failover_timeout': 600,
                 'roles': ['many-tasks'], 'capabilities': [{'type': 'MULTI_ROLE'}]}
    driver = MesosSchedulerDriver(launcher, framework, masters[0])
    driver.start()
    launcher.wait(lambda: launcher.finished, 'the first task')
    exchange(driver, launcher, b'before')
    for count in KILLS:
        launcher.wait(lambda: launcher.finished >= count, '%d tasks' % count)
        restart_agent()
    launcher.wait(lambda: launcher.finished >= TASKS, 'all tasks')
    exchange(driver, launcher, b'after')

    for task, statuses in launcher.statuses.items():
        states = [state for _, state in statuses]
        if states != ['TASK_RUNNING', 'TASK_FINISHED']:
            S.fail('%s: %s' % (task, states))
    S.ok('%d tasks are heard to run and to finish, each once' % len(launcher.statuses))
    ran = collections.Counter(line[3] for line in lines() if line[1] == 'ran')
    if ran != collections.Counter('data-%d' % number for number in range(TASKS)):
        S.fail('ran: %s' % ran)
    S.ok('each of them ran once, with its data')
    pids = {line[0] for line in lines()}
    if len(pids) != 1:
        S.fail('processes: %s' % pids)
    S.ok('all of it in process %s, which came back %d times' % (
        pids.pop(), sum(line[1] == 'reregistered' for line in lines())))
    driver.stop()
    driver.join()
    wait_for(lambda: ['shutdown'] in [line[1:] for line in lines()], 'SHUTDOWN')
    S.ok('TEARDOWN asks the executor to end')
    S.done()


try:
    main()
except BaseException as error:
    S.fail('%r' % error)
