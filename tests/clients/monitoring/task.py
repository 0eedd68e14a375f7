"""One task that runs for as long as somebody watches, so that there are values to check. What it
takes is known here, and nowhere else is it computed."""
import getpass
import os
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), '..', 'common'))
from pymesos import MesosSchedulerDriver, Scheduler  # noqa: E402

FRAMEWORK = 'watched'
# Monitors of Mesos take what stands before the last dot for the name of the application.
TASK = 'web.1'
TAKES = {'cpus': 0.5, 'mem': 64.0}


class Watched(Scheduler):
    def __init__(self, agent):
        self.agent = agent
        self.is_launched = False
        self.state = None
        self.running = threading.Event()

    def resourceOffers(self, driver, offers):
        for offer in offers:
            address = offer['url']['address']
            is_it = '%s:%s' % (address['ip'], address['port']) == self.agent
            if self.is_launched or not is_it:
                driver.declineOffer(offer['id'], {'refuse_seconds': 3600})
                continue
            self.is_launched = True
            driver.launchTasks(offer['id'], [{
                'name': 'web', 'task_id': {'value': TASK}, 'agent_id': offer['agent_id'],
                'command': {'value': 'exec sleep 3600', 'shell': True},
                'resources': [{'name': name, 'type': 'SCALAR', 'scalar': {'value': value}}
                              for name, value in TAKES.items()]}], {'refuse_seconds': 3600})

    def statusUpdate(self, driver, update):
        self.state = update['state']
        if self.state == 'TASK_RUNNING':
            self.running.set()


class Task(object):
    """Runs it on `agent` while the block lasts."""

    def __init__(self, master, agent):
        self.scheduler = Watched(agent)
        framework = {'user': getpass.getuser(), 'name': FRAMEWORK, 'hostname': 'localhost'}
        self.driver = MesosSchedulerDriver(self.scheduler, framework, master)

    def __enter__(self):
        self.driver.start()
        if not self.scheduler.running.wait(60):
            raise RuntimeError('the task does not run: %s' % self.scheduler.state)

    def __exit__(self, *_):
        self.driver.stop()
        self.driver.join()
