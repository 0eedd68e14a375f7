"""Launch-only life cycle with UNMODIFIED mentos (tornado based, JSON).
It pings its master with GET before it subscribes, and goes on from there only after a 307 or a refusal
of the method; of its events it reads one for each chunk that comes.
env ROUNDS is the number of tasks, one after the other; TIMEOUT"""
import collections
import collections.abc
import os
import sys
import threading
import uuid
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), '..', 'common'))
from mesos_http import Steps, find_leader, get_json  # noqa: E402
# Where tornado 4 looks for it, and Python had it until 3.9.
collections.MutableMapping = collections.abc.MutableMapping
from mentos import states  # noqa: E402
from mentos.interface import Scheduler  # noqa: E402
from mentos.scheduler import SchedulerDriver  # noqa: E402


def drain(futures):
    """Its own ends in a way that Python takes for an error since 3.7."""
    while futures:
        yield futures.pop()


states.drain = drain

MASTERS = sys.argv[1].split(',')
ROUNDS = int(os.environ.get('ROUNDS', '2'))
TIMEOUT = float(os.environ.get('TIMEOUT', '120'))
WANTED = {'cpus': 0.1, 'mem': 32}
S = Steps('mentos launch masters=%s' % MASTERS)


class Launcher(Scheduler):
    def __init__(self):
        self.framework = None
        self.tasks = []
        self.states = collections.defaultdict(list)
        self.finished = threading.Event()

    def on_reregistered(self, driver, framework_id, master):
        self.framework = framework_id['value']
        S.ok('SUBSCRIBED framework %s' % self.framework)

    def on_offers(self, driver, offers):
        for offer in offers:
            free = collections.Counter()
            for resource in offer['resources']:
                if resource['type'] == 'SCALAR' and resource['role'] == '*':
                    free[resource['name']] += resource['scalar']['value']
            is_idle = all('TASK_FINISHED' in self.states[task] for task in self.tasks)
            is_wanted = is_idle and len(self.tasks) < ROUNDS
            if is_wanted and all(free[name] >= value for name, value in WANTED.items()):
                self.tasks.append('hello-' + uuid.uuid4().hex[:8])
                driver.launch([offer['id']], [self.task(offer)], {'refuse_seconds': 0})
            else:
                driver.decline([offer['id']], {'refuse_seconds': 0.5})

    def task(self, offer):
        resources = [{'name': name, 'type': 'SCALAR', 'scalar': {'value': value}}
                     for name, value in WANTED.items()]
        return {'name': 'hello', 'task_id': {'value': self.tasks[-1]}, 'agent_id': offer['agent_id'],
                'command': {'value': 'echo hi'}, 'resources': resources}

    def on_update(self, driver, status):
        task, state = status['task_id']['value'], status['state']
        if state not in ('TASK_STARTING', 'TASK_RUNNING', 'TASK_FINISHED'):
            S.fail('%s %s %s' % (task, state, status.get('message')))
        self.states[task].append(state)
        if state == 'TASK_FINISHED':
            S.ok('%s: %s' % (task, ' '.join(self.states[task])))
            if len(self.tasks) == ROUNDS:
                self.finished.set()

    def on_error(self, driver, message):
        S.fail('ERROR event %s' % message)

    def on_outbound_error(self, driver, request, endpoint, error):
        S.fail('%s was refused: %s' % (request, error))


leader = find_leader(MASTERS)
launcher = Launcher()
driver = SchedulerDriver(launcher, 'mentos-launch', 'root', master=MASTERS[0])
driver.start()
if not launcher.finished.wait(TIMEOUT):
    S.fail('timeout: %s' % dict(launcher.states))
# TEARDOWN goes on another connection, and must not overtake the last ACKNOWLEDGE.
own = '/master/frameworks?framework_id=' + launcher.framework
for _ in range(100):
    if len(get_json(leader, own)['frameworks'][0]['completed_tasks']) == ROUNDS:
        break
    threading.Event().wait(0.1)
else:
    S.fail('the end of the last task was not acknowledged')
driver.teardown(launcher.framework)
for _ in range(100):
    completed = get_json(leader, '/master/frameworks')['completed_frameworks']
    if any(framework['id'] == launcher.framework for framework in completed):
        S.ok('TEARDOWN -> completed_frameworks')
        S.done()
        # Its threads would go on.
        os._exit(0)
    threading.Event().wait(0.1)
S.fail('TEARDOWN did not complete the framework')
