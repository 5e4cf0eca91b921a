// Many BullMQ queues that work in steps, for bench/drivers/capacity.py.
//
// Usage: node queues.mjs PATTERN PORT...
//
// PATTERN is the name of the queues, with %d for a number. The producer and the worker of a queue use different ports.
// For each line of standard input, all queues add some jobs and work them off. Then the number of these jobs is printed.
import { createInterface } from 'node:readline'
import { Queue, Worker } from 'bullmq'

const QUEUES = 16
const CALLERS = 8
const JOBS_PER_CALLER = 2
const DATA = { body: 'x'.repeat(200) }

const [pattern, ...ports] = process.argv.slice(2)
const options = number => ({ connection: { port: Number(ports[number % ports.length]), host: '127.0.0.1', maxRetriesPerRequest: null } })

function fail(error) {
  console.error(error.message)
  process.exit(1)
}

function open(number) {
  const name = pattern.replace('%d', number)
  const worker = new Worker(name, async () => {}, { ...options(number + 1), concurrency: CALLERS })
  return { queue: new Queue(name, options(number)).on('error', fail), worker: worker.on('error', fail) }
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

const queues = Array.from({ length: QUEUES }, (_, number) => open(number))
for await (const _ of createInterface(process.stdin)) {
  await Promise.all(queues.map(step))
  console.log(QUEUES * CALLERS * JOBS_PER_CALLER)
}
process.exit(0)
