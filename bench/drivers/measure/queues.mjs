// Many BullMQ queues that work in steps, for bench/drivers/capacity.py.
//
// Usage: node queues.mjs PLAN
//
// PLAN is a JSON array. It has the name of each queue, the port of its producer, and that of its worker.
// For each line of standard input, all queues add some jobs and work them off. Then the number of these jobs is printed.
import { createInterface } from 'node:readline'
import { Queue, Worker } from 'bullmq'

const CALLERS = 8
const JOBS_PER_CALLER = 2
const DATA = { body: 'x'.repeat(200) }

const options = port => ({ connection: { port, host: '127.0.0.1', maxRetriesPerRequest: null } })

function fail(error) {
  console.error(error.message)
  process.exit(1)
}

function open([name, producerPort, workerPort]) {
  // The worker's own timers would not fit the slowed clocks of the nodes.
  const worker = new Worker(name, async () => {}, { ...options(workerPort), concurrency: CALLERS, drainDelay: 300, skipStalledCheck: true })
  return { queue: new Queue(name, options(producerPort)).on('error', fail), worker: worker.on('error', fail) }
}

async function addJobs(queue) {
  for (let count = 0; count < JOBS_PER_CALLER; count++) await queue.add('mail', DATA)
}

function step({ queue, worker }) {
  return new Promise(done => {
    let left = CALLERS * JOBS_PER_CALLER
    worker.removeAllListeners('completed').on('completed', () => --left || done())
    for (let caller = 0; caller < CALLERS; caller++) addJobs(queue).catch(fail)
  })
}

const queues = JSON.parse(process.argv[2]).map(open)
for await (const _ of createInterface(process.stdin)) {
  await Promise.all(queues.map(step))
  console.log(queues.length * CALLERS * JOBS_PER_CALLER)
}
process.exit(0)
