// The real BullMQ on a cluster whose nodes are restarted in turn, for scripts/job_queue_faults.sh and scripts/upgrade.sh.
//
// Usage: node faults.mjs START_CLUSTER_SCRIPT STATE_DIRECTORY kill COUNT
//        node faults.mjs START_CLUSTER_SCRIPT STATE_DIRECTORY replace BINARY...
//
// `kill` kills a node and starts it again, so many times. `replace` stops each node and starts it with the first binary, then each with
// the second, and so on.
//
// Each node has producers and a worker, which stay with it and connect again when it is back. At the end:
//   * no node has replied with an error, except the one that was stopped last;
//   * every job has run, and the queue's events say that it was added once and has ended once;
//   * no job has failed, although BullMQ takes any error in the report of its completion for a failure of the job;
//   * no job was handed out again after its worker was told that it is completed, and no two workers got the same attempt at a job.
//     A worker whose node dies keeps the jobs that it has got, and may begin one after it has stalled and was completed elsewhere;
//   * a job has run more than once only after BullMQ had declared it stalled. That is BullMQ's own rule for a worker that could
//     not report within 30 s, on any server.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync, readlinkSync, realpathSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { hasEnded, readNodes } from './nodes.mjs'

const QUEUE = 'mail'
const PRODUCERS_PER_NODE = 4
const WORKER_CONCURRENCY = 8
// Jobs that are completed before each kill, and again while the node is dead.
const JOBS_PER_STEP = 200
// Producers pause while so many jobs have not run.
const BACKLOG_MAX = 500
// A job whose fetching got no reply waits for another worker until its lock expires, after 30 s, and this check finds it.
const STALLED_CHECK_MS = 1000
const RETRY_MS = 50
const WAIT_MS_MAX = 90_000
const EVENTS_PER_READ = 5000

const [startCluster, directory, action, ...operands] = process.argv.slice(2)
assert.ok(['kill', 'replace'].includes(action), `the action is ${action}, and must be kill or replace`)

const nodes = () => readNodes(directory)
const runProgram = (program, args, env) => promisify(execFile)(program, args, { timeout: WAIT_MS_MAX, env: { ...process.env, ...env } })
const connection = ({ host, port }) => ({ host, port, maxRetriesPerRequest: null, retryStrategy: () => RETRY_MS })
const count = (counts, name) => counts.set(name, (counts.get(name) ?? 0) + 1)

const added = new Set(), runs = new Map(), errors = new Map()
// BullMQ numbers the attempts at a job on the server. These are the attempt that completed each job, and the attempts that have run.
const completed = new Map(), attempts = new Map()
const unexpectedErrors = new Set()
let lastId = 0, isProducing = true
let lastStoppedId

// The clients of a node that stops get errors. Their kinds are shown at the end.
const errorCounterOf = node => error => {
  count(errors, error.message.replace(/\d+/g, '#').slice(0, 60))
  if (error.name === 'ReplyError' && node.id !== lastStoppedId) unexpectedErrors.add(`${node.id}: ${error.message}`)
}

async function waitUntil(what, condition) {
  const deadline = performance.now() + WAIT_MS_MAX
  while (!await condition()) {
    if (performance.now() > deadline) assert.fail(`waited ${WAIT_MS_MAX} ms until ${what}; errors: ${JSON.stringify([...errors])}`)
    await sleep(RETRY_MS)
  }
}

// Each job has an id of its own, so that it can be added again if its outcome is unknown.
async function produce(queue, countError) {
  while (isProducing) {
    if (added.size - runs.size < BACKLOG_MAX) {
      const jobId = `job-${++lastId}`
      await waitUntil(`${jobId} is added`, () => queue.add('send', {}, { jobId }).catch(countError))
      added.add(jobId)
    } else {
      await sleep(RETRY_MS)
    }
  }
}

function startWorker(node) {
  const options = { concurrency: WORKER_CONCURRENCY, stalledInterval: STALLED_CHECK_MS, maxStalledCount: 1000 }
  const run = async job => {
    count(runs, job.id)
    attempts.set(job.id, [...attempts.get(job.id) ?? [], job.attemptsStarted])
  }
  new Worker(QUEUE, run, { connection: connection(node), runRetryDelay: RETRY_MS, ...options })
    .on('completed', job => completed.set(job.id, job.attemptsStarted))
    .on('error', errorCounterOf(node))
}

async function completeSomeJobs(when) {
  const goal = completed.size + JOBS_PER_STEP
  await waitUntil(`jobs are completed ${when}`, () => completed.size >= goal)
}

async function restart({ id, pid }, signal, environment) {
  await completeSomeJobs(`before ${id} gets ${signal}`)
  lastStoppedId = id
  process.kill(pid, signal)
  await waitUntil(`${id} has ended`, () => hasEnded(pid))
  await completeSomeJobs(`while ${id} is down`)
  await runProgram(startCluster, ['--restart', id, '--dir', directory], environment)
}

async function killInTurn(kills) {
  for (let kill = 0; kill < kills; kill++) await restart(nodes()[kill % queues.length], 'SIGKILL')
  return `${kills} kills`
}

// These are the steps of docs/upgrading.md.
async function replaceInTurn(binaries) {
  const config = readFileSync(`${directory}/config`, 'utf8').trim()
  for (const binary of binaries) {
    for (const [index, node] of nodes().entries()) {
      await restart(node, 'SIGTERM', { RINGKV_BIN: binary })
      assert.equal(readlinkSync(`/proc/${nodes()[index].pid}/exe`), realpathSync(binary), `the binary of ${node.id}`)
      await runProgram(binary, ['status', '--config', config, '--wait', 'ready'])
    }
  }
  await completeSomeJobs('after the last node is replaced')
  return `${binaries.length * queues.length} replacements of a node`
}

// How often each event has happened to each job, by 'event id'.
async function readEvents(client) {
  const events = new Map()
  for (let from = '-'; ;) {
    const entries = await client.xrange(`bull:${QUEUE}:events`, from, '+', 'COUNT', EVENTS_PER_READ)
    if (entries.length === 0) return events
    for (const [, fields] of entries) count(events, `${fields[fields.indexOf('event') + 1]} ${fields[fields.indexOf('jobId') + 1]}`)
    from = `(${entries.at(-1)[0]}`
  }
}

async function check(restarts) {
  assert.deepEqual([...unexpectedErrors], [], 'errors of nodes that were not stopped')
  const client = new Redis(connection(nodes()[0]))
  await client.call('QUORUM', 'READ', 2)
  const queue = new Queue(QUEUE, { connection: client, streams })
  await waitUntil('no job waits or is active', async () => await queue.getJobCountByTypes('waiting', 'active', 'delayed') === 0)
  const failed = new Map((await queue.getFailed()).map(job => [job.id, job.failedReason]))
  const ended = new Set([...await client.zrange(`bull:${QUEUE}:completed`, 0, -1), ...failed.keys()]), events = await readEvents(client)
  const times = (event, id) => events.get(`${event} ${id}`) ?? 0
  const none = (fault, has) => assert.deepEqual([...added].filter(has), [], `jobs that ${fault}`)
  none('are lost', id => !ended.has(id) || !runs.has(id))
  none('were not added exactly once', id => times('added', id) !== 1)
  none('have not ended exactly once', id => times('completed', id) + times('failed', id) !== 1)
  assert.deepEqual([...failed], [], 'jobs that have failed')
  none('were handed out after their completion', id => completed.has(id) && Math.max(...attempts.get(id)) > completed.get(id))
  none('ran twice as the same attempt', id => new Set(attempts.get(id)).size < runs.get(id))
  none('ran again without having stalled', id => runs.get(id) > 1 + times('stalled', id))
  assert.equal(ended.size, added.size, 'jobs that nobody has added')
  const stalled = [...added].filter(id => times('stalled', id) > 0)
  const repeated = stalled.filter(id => runs.get(id) > 1)
  console.log(`BullMQ: ${added.size} jobs and ${restarts}; none is lost, and each has ended once`)
  console.log(`  ${stalled.length} have stalled, of which ${repeated.length} ran again`)
  for (const [text, times] of errors) console.log(`  ${times} times: ${text}`)
}

// No event is trimmed, as the check reads them all.
const streams = { events: { maxLen: 1e9 } }
const queues = nodes().map(node => new Queue(QUEUE, { connection: connection(node), streams }).on('error', errorCounterOf(node)))
await Promise.all(queues.map(queue => queue.waitUntilReady()))
nodes().forEach(startWorker)
const startProducers = (node, index) => Array.from({ length: PRODUCERS_PER_NODE }, () => produce(queues[index], errorCounterOf(node)))
const producers = Promise.all(nodes().flatMap(startProducers))
const restarts = await (action === 'kill' ? killInTurn(Number(operands[0])) : replaceInTurn(operands))
isProducing = false
await producers
await check(restarts)
process.stdout.write('', () => process.exit(0))
