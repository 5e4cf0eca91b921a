// The real BullMQ in Sentinel mode, while the node that it uses is stopped and started again and again, for scripts/job_queue_faults.sh.
//
// Usage: node restarts.mjs START_CLUSTER_SCRIPT STATE_DIRECTORY RESTARTS EXAMPLE SENTINEL...
//
// The workers have the options of docs/failover.md, and a queue each. Half of them are busy when their node stops, and half are idle.
//   * Each worker completes a new job while its former node is down, and again when that is back. No job is lost or runs twice.
//   * No Sentinel port names a node that has closed a client.
//   * The program EXAMPLE runs all the time, and ends well each time.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { hasEnded, readNodes } from './nodes.mjs'

const WORKERS = 6
const BUSY_JOB_MS = 1000
const RETRY_MS = 50
const WAIT_MS_MAX = 90_000

const [startCluster, directory, restarts, example, ...addresses] = process.argv.slice(2)
const sentinels = addresses.map(address => address.split(':')).map(([host, port]) => ({ host, port: Number(port) }))
const connection = { sentinels, name: 'mymaster', failoverDetector: true, sentinelCommandTimeout: 1000 }

const exiting = new AbortController()
process.on('exit', () => exiting.abort())
const run = (program, args, options) => promisify(execFile)(program, args, { signal: exiting.signal, ...options })
const nodes = () => readNodes(directory).map((node, index) => ({ ...node, sentinel: sentinels[index] }))

const ran = []
const errors = new Set()
const noteError = error => errors.add(error.message)
// ioredis prints a stack for each connection to a Sentinel that is down. Each kind is shown once, at the end.
console.error = (...words) => errors.add(words.join(' ').split('\n')[0])
let lastId = 0
let isRestarting = true

async function waitUntil(what, condition) {
  const deadline = performance.now() + WAIT_MS_MAX
  while (!await condition()) {
    if (performance.now() > deadline) assert.fail(`waited ${WAIT_MS_MAX} ms until ${what}; errors: ${[...errors]}`)
    await sleep(RETRY_MS)
  }
}

function startQueue(name) {
  const work = async job => {
    ran.push(job.id)
    await sleep(job.data.ms)
  }
  new Worker(name, work, { connection, concurrency: 2 }).on('error', noteError)
  return new Queue(name, { connection }).on('error', noteError)
}

// The server says whether a job is completed. Its worker does not learn that if the reply takes longer than a stopping node waits.
async function completeJob(queue, ms) {
  const jobId = `job-${++lastId}`
  const isCompleted = async () => ran.includes(jobId) && await queue.getJobState(jobId) === 'completed'
  await Promise.all([queue.add('send', { ms }, { jobId }), waitUntil(`${jobId} of ${queue.name} is completed`, isCompleted)])
}

async function masterPortAt({ sentinel }) {
  const client = new Redis({ ...sentinel, enableReadyCheck: false })
  const address = await client.sentinel('get-master-addr-by-name', connection.name)
  client.disconnect()
  return Number(address?.[1])
}

async function agreedMaster() {
  let master
  await waitUntil('all nodes name one master', async () => {
    const ports = await Promise.all(nodes().map(masterPortAt))
    master = nodes().find(node => ports.every(port => port === node.port))
    return master
  })
  return master
}

// One more client waits in a blocking command, and does not close its socket when the node does.
async function stop({ id, pid, host, port }) {
  const lingering = connect({ host, port, allowHalfOpen: true })
  const closed = once(lingering, 'end')
  lingering.write('PING\r\nBRPOP nothing 0\r\n')
  await once(lingering, 'data')
  process.kill(pid, 'SIGTERM')
  await closed
  const named = await Promise.all(nodes().filter(node => node.id !== id).map(masterPortAt))
  assert.ok(!named.includes(port), `${id} has closed a client, and is still named as the master`)
  await waitUntil(`${id} has stopped`, () => hasEnded(pid))
  lingering.destroy()
}

async function repeatMeanwhile(work) {
  while (isRestarting) await work()
}

const queues = Array.from({ length: WORKERS }, (_, index) => startQueue(`restarts-${index}`))
const background = Promise.all([
  repeatMeanwhile(() => run(process.execPath, [example, ...addresses])),
  ...queues.slice(WORKERS / 2).map(queue => repeatMeanwhile(() => completeJob(queue, Math.random() * BUSY_JOB_MS))),
])
const completeJobInEachQueue = () => Promise.all(queues.map(queue => completeJob(queue, 0)))
const restarted = new Set()
await completeJobInEachQueue()
for (let restart = 0; restart < Number(restarts); restart++) {
  const master = await agreedMaster()
  await stop(master)
  await completeJobInEachQueue()
  await run(startCluster, ['--restart', master.id, '--dir', directory], { timeout: WAIT_MS_MAX })
  await completeJobInEachQueue()
  restarted.add(master.id)
}
isRestarting = false
await background
assert.equal(ran.length, lastId, 'each job has run once')
console.log(`BullMQ: ${WORKERS} workers and the example have outlived ${restarts} restarts of their node (${[...restarted].sort().join(', ')})`)
console.log(`  each of ${lastId} jobs has run once`)
for (const text of errors) console.log(`  they went on after: ${text}`)
process.stdout.write('', () => process.exit(0))
