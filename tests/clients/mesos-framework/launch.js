// Launch-only life cycle with UNMODIFIED mesos-framework 0.5.3.
// It treats each HTTP chunk as one record, sends chunked calls with null for every unset field, and
// treats any status but 202 as a failure.
// usage: node launch.js MASTER[,...] [AGENT]
'use strict';
const http = require('http');
const { Scheduler, Mesos } = require('mesos-framework');
const mesos = Mesos.getMesos();

const masters = process.argv[2].split(',');
const name = 'mesos-framework-' + process.pid;
let steps = 0;
const ok = text => console.log('ok ' + String(++steps).padStart(2) + ' - ' + text);
const fail = text => { console.log('FAIL after ' + steps + ' steps: ' + text); process.exit(1); };
console.log('== mesos-framework launch masters=' + masters);
setTimeout(() => fail('timeout'), (process.env.TIMEOUT || 120) * 1000);

// Sends a GET to the leader.
const get = (address, path) => new Promise((resolve, reject) => {
  http.get('http://' + address + path, response => {
    if (response.statusCode === 307) {
      response.resume();
      return resolve(get(response.headers.location.split('/')[2], path));
    }
    let text = '';
    response.on('data', part => { text += part; });
    response.on('end', () => resolve(JSON.parse(text)));
  }).on('error', reject);
});

const [masterUrl, port] = masters[0].split(':');
// The library passes the offer's `url.address.ip` to each task.
const line = 'test "$HOST" = "${MESOS_AGENT_ENDPOINT%:*}"';
const command = new mesos.CommandInfo(null, null, true, line, null, null);
const scheduler = new Scheduler({
  masterUrl, port, frameworkName: name, frameworkFailoverTimeout: 60,
  // Its default of 10 s is shorter than the heartbeat interval.
  masterConnectionTimeout: 60,
  logging: { path: 'logs', fileName: 'launch.log', level: 'error' },
  tasks: { hello: { instances: 2, commandInfo: command,
    resources: { cpus: 0.1, mem: 32, disk: 0, ports: 1 } } },
});

const states = {};
let isEnding = false;
scheduler.on('ready', () => scheduler.subscribe());
scheduler.on('subscribed', event => ok('SUBSCRIBED framework ' + event.frameworkId));
scheduler.once('heartbeat', () => ok('HEARTBEAT in a chunk of its own'));
scheduler.on('error', error => {
  // It also reports an error when its own TEARDOWN ends the stream.
  if (!isEnding) fail('error: ' + (error.message || error));
});
scheduler.on('update', ({ status }) => {
  const task = status.task_id.value;
  states[task] = (states[task] || []).concat(status.state);
  if (!['TASK_STARTING', 'TASK_RUNNING', 'TASK_FINISHED'].includes(status.state)) {
    fail(task + ': ' + states[task] + ' ' + status.message);
  }
  if (status.state !== 'TASK_FINISHED') return;
  ok(task + ': ' + states[task].join(' '));
  if (Object.values(states).filter(all => all.includes('TASK_FINISHED')).length === 2) end();
});

const end = async () => {
  isEnding = true;
  scheduler.once('sent_teardown', async () => {
    for (let i = 0; i < 100; i++) {
      const { completed_frameworks: completed } = await get(masters[0], '/master/frameworks');
      if (completed.some(framework => framework.name === name)) {
        ok('TEARDOWN -> completed_frameworks');
        console.log('PASS (' + steps + ' steps verified)');
        process.exit(0);
      }
      await new Promise(resolve => setTimeout(resolve, 100));
    }
    fail('TEARDOWN did not complete the framework');
  });
  scheduler.teardown();
};
