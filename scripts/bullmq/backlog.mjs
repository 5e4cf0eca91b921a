// A backlog of ten times maxmemory, for scripts/job_queue_backlog.sh.
//
// Usage: node backlog.mjs START_CLUSTER_SCRIPT STATE_DIRECTORY MIB [in-memory]
//
// The clients use two nodes, and the third is killed and restarted while they work the backlog off. At the end:
//   * no client of BullMQ has got an error;
//   * each job has run once, with the data that it was given;
//   * a script that read a second backlog has met its time limit, and one call of `drain` has then removed that backlog;
//   * the resident memory of no process has exceeded maxmemory and the margin of docs/memory.md.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Queue, Worker } from 'bullmq'
import Redis from 'ioredis'

const JOB_BYTES = 10_000
// The second backlog has as many bytes in fewer jobs, since `drain` needs working memory for the keys of each.
const DRAINED_JOB_BYTES = 50_000
const JOBS_PER_REQUEST = 50
const MARGIN_MIB = 192

const [startCluster, directory, mib, inMemory] = process.argv.slice(2)
const jobsOf = bytes => Math.ceil(10 * Number(mib) * 2 ** 20 / bytes / JOBS_PER_REQUEST) * JOBS_PER_REQUEST
const jobs = jobsOf(JOB_BYTES)

const nodes = () => readFileSync(`${directory}/nodes`, 'utf8').trim().split('\n').map(line => line.split('\t'))
  .map(([id, pid, host, port]) => ({ id, pid: Number(pid), connection: { host, port: Number(port), maxRetriesPerRequest: null } }))
const peakMib = ({ pid }) => Math.ceil(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))[1] / 1024)
const textOf = (number, bytes) => createHash('shake128', { outputLength: bytes * 3 / 4 }).update(String(number)).digest('base64')
const rateSince = (began, count) => Math.round(1000 * count / (performance.now() - began))

const [victim, ...used] = nodes()
const runs = new Uint32Array(jobs), errors = []
let added = 0, completed = 0

async function produce(name, bytes, { connection }) {
  const queue = new Queue(name, { connection, defaultJobOptions: { removeOnComplete: true } }).on('error', error => errors.push(error))
  while (added < jobsOf(bytes)) {
    const numbers = Array.from({ length: JOBS_PER_REQUEST }, () => added++)
    await queue.addBulk(numbers.map(number => ({ name: 'send', data: { number, text: textOf(number, bytes) } })))
  }
}

function startWorker({ connection }) {
  const run = async ({ data }) => {
    runs[data.number]++
    assert.ok(data.text === textOf(data.number, JOB_BYTES), `job ${data.number} has other data`)
  }
  new Worker('mail', run, { connection, concurrency: 16 })
    .on('completed', () => completed++)
    .on('failed', (_, error) => errors.push(error))
    .on('error', error => errors.push(error))
}

async function untilCompleted(count) {
  while (completed < count && errors.length === 0) await sleep(20)
  assert.deepEqual(errors, [])
}

let began = performance.now()
await Promise.all(used.map(node => produce('mail', JOB_BYTES, node)))
console.log(`BullMQ: added ${jobs} jobs of ${JOB_BYTES} bytes, ${rateSince(began, jobs)} a second`)

began = performance.now()
used.forEach(startWorker)
await untilCompleted(jobs / 3)
console.log(`  completed ${rateSince(began, completed)} a second until ${victim.id} was killed`)
const peaks = [peakMib(victim)]
process.kill(victim.pid, 'SIGKILL')
await untilCompleted(jobs / 2)
await promisify(execFile)(startCluster, ['--restart', victim.id, '--dir', directory])
console.log(`  ${victim.id} is in sync again after ${completed} jobs`)
await untilCompleted(jobs)

assert.equal(runs.findIndex(count => count !== 1), -1, 'the first job that has not run exactly once')

added = 0
await Promise.all(used.map(node => produce('spam', DRAINED_JOB_BYTES, node)))
const spam = new Queue('spam', { connection: used[0].connection })
const clients = nodes().map(({ connection }) => new Redis(connection))
const endless = "for id = 1, ARGV[1] do redis.call('HGET', 'bull:spam:' .. id, 'name') end while true do end"
await assert.rejects(clients[1].eval(endless, 1, 'bull:spam:wait', added), /the script was ended after/)
// How long the disk takes is not what is tested.
await Promise.all(clients.map(client => client.config('SET', 'script-time-limit-ms', 600_000)))
began = performance.now()
await spam.drain()
console.log(`  drained a second backlog in ${Math.round(performance.now() - began)} ms`)
assert.deepEqual([await spam.count(), await spam.getJob('1'), errors], [0, undefined, []])

peaks.push(...nodes().map(peakMib))
console.log(`  each job has run once; the peaks of resident memory are ${peaks.join(', ')} MiB`)
assert.ok(inMemory || Math.max(...peaks) <= Number(mib) + MARGIN_MIB, 'a node has exceeded its margin')
process.stdout.write('', () => process.exit(0))
