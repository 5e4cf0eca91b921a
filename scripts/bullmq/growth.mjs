// Job queues with a backlog on a cluster that grows from three nodes to five and back, for scripts/job_queue_growth.sh.
//
// Usage: node growth.mjs RINGKV BASE_PORT BACKLOG_MB
//
// The first three ports have the nodes of a cluster; two more join on the next ones. One queue is BullMQ's. The other is used as
// Sidekiq uses its own: MULTI with SADD and LPUSH, BLMOVE into a list of jobs in progress, and LREM. No key has a hash tag.
// No request may fail, and at the end each job has either run exactly once or still waits.
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'

const JOB_BYTES = 1000
const JOBS_PER_BULK = 500
// Jobs that each queue completes before, between and after the changes.
const JOBS_PER_STEP = 1000
const WAIT_MS_MAX = 120_000
const POLL_MS = 50

const [ringkv, basePort, backlogMb] = process.argv.slice(2)
const ports = Array.from({ length: 5 }, (_, index) => Number(basePort) + index)
const backlog = Math.ceil(Number(backlogMb) * 1e6 / JOB_BYTES)
const connection = port => ({ host: '127.0.0.1', port, maxRetriesPerRequest: null })
const run = (...args) => promisify(execFile)(ringkv, [...args, '--addr', `127.0.0.1:${ports[0]}`], { timeout: WAIT_MS_MAX })

const errors = [], joined = []
const noteError = error => errors.push(error.message)
let isRunning = true

async function waitUntil(what, condition) {
  const deadline = performance.now() + WAIT_MS_MAX
  while (!await condition()) {
    assert.deepEqual(errors.slice(0, 10), [], 'requests have failed')
    assert(performance.now() < deadline, `waited ${WAIT_MS_MAX} ms until ${what}`)
    await sleep(POLL_MS)
  }
}

// What has become of the jobs of one queue. They are numbered from 1.
class Jobs {
  added = 0
  runs = new Map()

  next() {
    return String(++this.added).padEnd(JOB_BYTES)
  }

  noteRun(job) {
    this.runs.set(Number(job), (this.runs.get(Number(job)) ?? 0) + 1)
  }

  // Keeps the backlog at its size.
  async produce(add) {
    while (isRunning) await (this.added - this.runs.size < backlog ? add(this.next()).catch(noteError) : sleep(1))
  }

  check(name, waiting) {
    waiting.forEach(job => this.noteRun(job))
    const wrong = Array.from({ length: this.added }, (_, index) => index + 1).filter(number => this.runs.get(number) !== 1)
    assert.deepEqual(wrong.slice(0, 10), [], `jobs of ${name} that are lost or there twice`)
    console.log(`${name}: ${this.added - waiting.length} jobs have run once, and ${waiting.length} still wait`)
  }
}

// Each function fills its queue, starts clients at the first three nodes, and returns the function that stops and checks them.
async function startBullMq(jobs) {
  const queues = ports.slice(0, 3).map(port => new Queue('mail', { connection: connection(port) }).on('error', noteError))
  while (jobs.added < backlog) {
    await queues[0].addBulk(Array.from({ length: JOBS_PER_BULK }, () => ({ name: 'send', data: jobs.next() })))
  }
  const work = async job => jobs.noteRun(job.data)
  const workers = ports.slice(0, 3).map(port => new Worker('mail', work, { connection: connection(port), concurrency: 8 }))
  workers.forEach(worker => worker.on('error', noteError))
  const producers = queues.flatMap(queue => Array.from({ length: 8 }, () => jobs.produce(job => queue.add('send', job))))
  return async () => {
    await Promise.all([...producers, ...workers.map(worker => worker.close())])
    const client = new Redis(connection(ports[0]))
    await client.call('QUORUM', 'READ', 2)
    const ids = await client.lrange('bull:mail:wait', 0, -1)
    const waiting = await Promise.all(ids.map(id => client.hget(`bull:mail:${id}`, 'data')))
    jobs.check('BullMQ', waiting.map(data => JSON.parse(data)))
  }
}

async function startLists(jobs) {
  const enqueue = async (client, ...added) => {
    const replies = await client.multi().sadd('queues', 'default').lpush('queue:default', ...added).exec()
    replies.forEach(([error]) => assert.ifError(error))
  }
  const work = async (client, inProgress) => {
    const job = await client.blmove('queue:default', inProgress, 'RIGHT', 'LEFT', 1)
    if (job === null) return
    jobs.noteRun(job)
    assert.equal(await client.lrem(inProgress, 1, job), 1)
  }
  const clients = () => Array.from({ length: 9 }, (_, index) => new Redis(connection(ports[index % 3])).on('error', noteError))
  const producers = clients()
  while (jobs.added < backlog) await enqueue(producers[0], ...Array.from({ length: JOBS_PER_BULK }, () => jobs.next()))
  const loops = [
    ...producers.map(client => jobs.produce(job => enqueue(client, job))),
    ...clients().map(async (client, index) => {
      while (isRunning) await work(client, `queue:default:worker-${index}`).catch(noteError)
    }),
  ]
  return async () => {
    await Promise.all(loops)
    await producers[0].call('QUORUM', 'READ', 2)
    jobs.check('lists', await producers[0].lrange('queue:default', 0, -1))
  }
}

async function completeSomeJobs(nodes) {
  await waitUntil(`there are ${nodes} nodes`, async () => (await run('status', '--wait', 'stable', '60')).stdout.includes(`nodes = ${nodes}`))
  const goals = queues.map(jobs => jobs.runs.size + JOBS_PER_STEP)
  await waitUntil(`jobs run on ${nodes} nodes`, () => queues.every((jobs, index) => jobs.runs.size >= goals[index]))
}

process.on('exit', () => joined.forEach(node => node.kill('SIGKILL')))
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))

const queues = [new Jobs(), new Jobs()]
const checks = await Promise.all([startBullMq(queues[0]), startLists(queues[1])])
await completeSomeJobs(3)
for (const number of [4, 5]) {
  const args = ['join', '--seed', `127.0.0.1:${ports[0]}`, '--node', `node-${number}`, '--port', ports[number - 1], '--in-memory', '--log', 'error']
  joined.push(spawn(ringkv, args, { stdio: ['ignore', 'inherit', 'inherit'] }))
}
await completeSomeJobs(5)
await run('leave', 'node-4', 'node-5')
await completeSomeJobs(3)
isRunning = false
for (const check of checks) await check()
assert.deepEqual(errors.slice(0, 10), [], 'requests have failed')
process.stdout.write('', () => process.exit(0))
