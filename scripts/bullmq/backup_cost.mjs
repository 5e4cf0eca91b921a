// The load and the figures of scripts/backup_bench.sh: up to 100 jobs of 1 KB a second, behind 10,000 that wait.
//
// Usage: node backup_cost.mjs RINGKV BASE_PORT DIRECTORY
//
// The first three ports have the nodes of a cluster, and the next one a Valkey with its log.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, statSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'

const [ringkv, basePort, directory] = process.argv.slice(2)
const connections = [0, 1, 2, 3].map((offset) => ({ host: '127.0.0.1', port: Number(basePort) + offset }))
const clients = connections.map((connection) => new Redis(connection))
const SPAN_MS = 20_000
const RUNS = 3

/** @param {number[]} values */
const sum = (values) => values.reduce((total, value) => total + value, 0)
/** @param {number} count */
const jobs = (count) => Array.from({ length: count }, () => ({ name: 'mail', data: { body: randomBytes(512).toString('hex') } }))

/**
 * The sum of the fields of INFO with such a name.
 * @param {Redis[]} servers
 * @param {string} section
 * @param {string} name
 */
async function figure(servers, section, name) {
  const texts = await Promise.all(servers.map((server) => server.info(section)))
  return sum([...texts.join('').matchAll(new RegExp(`^${name}:(.*)`, 'gm'))].map((match) => Number(match[1])))
}

/**
 * Fills a queue. The result passes jobs through it for a span, and tells by how much some figures grow for each.
 * @param {{host: string, port: number}} connection
 */
async function filled(connection) {
  const queue = new Queue('mail', { connection })
  for (let count = 0; count < 10_000; count += 200) await queue.addBulk(jobs(200))
  return async (/** @type {() => Promise<number[]>} */ read, /** @type {() => Promise<unknown>} */ finish) => {
    const before = await read()
    let count = 0
    const worker = new Worker('mail', () => sleep(90), { connection, concurrency: 10 }).on('completed', () => (count += 0.5))
    for (const end = Date.now() + SPAN_MS; Date.now() < end; count += 5) await Promise.all([queue.addBulk(jobs(10)), sleep(100)])
    await Promise.all([worker.close(), finish()])
    return (await read()).map((value, index) => (value - before[index]) / count)
  }
}

const nothing = () => Promise.resolve()
const [logBytes] = await (await filled(connections[3]))(async () => [await figure([clients[3]], 'persistence', 'aof_current_size')], nothing)
const measure = await filled(connections[0])
const seconds = () => figure(clients.slice(0, 3), 'cpu', 'used_cpu_(?:sys|user)')

/**
 * The bytes and the seconds for each job. The span has the last moment too, so it has one more than its length suggests.
 * @param {number} every
 * @param {string} store
 */
async function withBackup(every, store) {
  const words = ['backup', `--addr=127.0.0.1:${basePort}`, `--to=${store}`, '--keep=1', `--every=${every}`]
  const backup = spawn(ringkv, words, { stdio: ['ignore', 'pipe', 'ignore'] })
  const ended = once(backup, 'exit')
  await Promise.race([once(backup.stdout, 'data'), ended])
  await sleep(300)
  const files = () => readdirSync(store, { recursive: true, encoding: 'utf8' }).filter((name) => /\d\.changes$/.test(name))
  const read = async () => [sum(files().map((name) => statSync(`${store}/${name}`).size)), await seconds()]
  return measure(read, async () => {
    backup.kill()
    assert.deepEqual(await ended, [0, null], 'the backup has failed')
  })
}

/** @type {Map<number, number[][]>} */
const ratios = new Map([10, 1].map((every) => [every, []]))
for (let run = 0; run < RUNS; run++) {
  const [plain] = await measure(async () => [await seconds()], nothing)
  for (const [every, all] of ratios) {
    const [bytes, time] = await withBackup(every, `${directory}/${every}-${run}`)
    all.push([bytes / logBytes, time / plain])
  }
}
console.log(`Valkey's log takes ${logBytes.toFixed(0)} bytes for each job. Medians of ${RUNS} runs:`)
for (const [every, all] of ratios) {
  const [bytes, time] = [0, 1].map((index) => all.map((pair) => pair[index]).sort((a, b) => a - b)[RUNS >> 1].toFixed(2))
  console.log(`every ${every} s: ${bytes} times these bytes, and ${time} times the processor time without a backup`)
}
process.exit(0)
