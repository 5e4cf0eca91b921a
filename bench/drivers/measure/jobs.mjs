// Jobs per second through BullMQ with its defaults, for bench/drivers/applications_bench.py.
//
// Usage: node jobs.mjs SECONDS PORT...
//
// There are three phases of SECONDS each: callers add jobs one by one, one caller adds them in bulk, and workers process them.
// Prints one line of JSON: for each phase its jobs per second, and how often each error occurred.
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'

const CALLERS = 20
const BULK_JOBS = 500
// As many for a single server as for a cluster of three, so that the clients are the same.
const WORKERS_MIN = 3
const WORKER_CONCURRENCY = 20
const POLL_MS = 50
const QUEUE = 'mail'
const JOB = { name: 'send', data: { to: 'someone@example.com', body: 'x'.repeat(200) } }

const [seconds, ...ports] = process.argv.slice(2).map(Number)
const options = port => ({ connection: { port, host: '127.0.0.1', maxRetriesPerRequest: null } })

let errors = {}

function countError(error) {
  errors[error.message] = (errors[error.message] ?? 0) + 1
}

// Measures one phase. `run` gets a function that tells whether time is left, and returns the number of jobs.
async function phase(run) {
  errors = {}
  const began = performance.now()
  const jobs = await run(() => performance.now() - began < seconds * 1000)
  return { per_second: jobs * 1000 / (performance.now() - began), errors: { ...errors } }
}

// Lets each caller repeat `add`, which returns the number of jobs that it has added.
async function addJobs(hasTime, callers, add) {
  let jobs = 0
  await Promise.all(Array.from({ length: callers }, async (_, caller) => {
    while (hasTime()) await add(caller).then(added => { jobs += added }, countError)
  }))
  return jobs
}

// Ends early if no job is left.
async function processJobs(hasTime, waiting) {
  let jobs = 0
  const allDone = new Promise(resolve => {
    for (let number = 0; number < Math.max(ports.length, WORKERS_MIN); number++) {
      new Worker(QUEUE, async () => {}, { ...options(ports[number % ports.length]), concurrency: WORKER_CONCURRENCY })
        .on('completed', () => { if (++jobs === waiting) resolve() })
        .on('error', countError)
    }
  })
  while (hasTime() && jobs < waiting) await Promise.race([allDone, sleep(POLL_MS)])
  return jobs
}

const queues = ports.map(port => new Queue(QUEUE, options(port)).on('error', countError))
await Promise.all(queues.map(queue => queue.waitUntilReady()))
const bulk = Array.from({ length: BULK_JOBS }, () => JOB)
const add = await phase(hasTime => addJobs(hasTime, CALLERS, caller => queues[caller % queues.length].add(JOB.name, JOB.data).then(() => 1)))
const addBulk = await phase(hasTime => addJobs(hasTime, 1, () => queues[0].addBulk(bulk).then(() => bulk.length)))
const waiting = await queues[0].getWaitingCount()
const workers = await phase(hasTime => processJobs(hasTime, waiting))
// The workers are not closed, as that would wait for their jobs.
process.stdout.write(`${JSON.stringify({ add, addBulk, workers })}\n`, () => process.exit(0))
