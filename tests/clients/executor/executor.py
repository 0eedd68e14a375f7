"""An executor that runs many tasks in one process, written with UNMODIFIED pymesos.

Each task appends a line to the file `ran` in the sandbox, so that whoever reads it sees what ran
how often and in which process. What cannot be said while the agent is away is said again.
"""
import os
import queue
import signal
import sys
import threading
import time
import traceback

from pymesos import Executor, MesosExecutorDriver, decode_data, encode_data

WORKERS = 4
TASK_SECONDS = 0.02
PAUSE = 0.05
RAN = os.path.join(os.environ['MESOS_SANDBOX'], 'ran')


def note(*words):
    with open(RAN, 'a') as ran:
        ran.write(' '.join((str(os.getpid()),) + words) + '\n')


class Runner(Executor):
    def __init__(self):
        self.tasks = queue.Queue()

    def registered(self, driver, executor_info, framework_info, agent_info):
        note('registered')

    def reregistered(self, driver, agent_info):
        note('reregistered')

    def launchTask(self, driver, task):
        self.tasks.put(task)

    def frameworkMessage(self, driver, message):
        reply = b'heard ' + decode_data(message)
        # Not from this thread, which is the one that reads the answers.
        say = threading.Thread(target=persist, args=(driver.sendFrameworkMessage, encode_data(reply)))
        say.daemon = True
        say.start()

    def shutdown(self, driver):
        note('shutdown')

    def work(self, driver):
        while True:
            task = self.tasks.get()
            status = {'task_id': task['task_id'], 'agent_id': task['agent_id']}
            persist(driver.sendStatusUpdate, dict(status, state='TASK_RUNNING'))
            note('ran', task['task_id']['value'], decode_data(task['data']).decode())
            time.sleep(TASK_SECONDS)
            persist(driver.sendStatusUpdate, dict(status, state='TASK_FINISHED'))


def persist(call, message):
    """The driver names a status before it sends it, so that a repetition is known as one."""
    while True:
        try:
            return call(message)
        except Exception as error:
            print('again: %r' % error, flush=True)
            time.sleep(PAUSE)


def main():
    runner = Runner()
    driver = MesosExecutorDriver(runner)
    for _ in range(WORKERS):
        worker = threading.Thread(target=runner.work, args=(driver,))
        worker.daemon = True
        worker.start()
    driver.run()
    note('end')


if __name__ == '__main__':
    # The agent ends the whole group when the time to shut down is over.
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        main()
    except BaseException:
        traceback.print_exc()
        sys.exit(1)
