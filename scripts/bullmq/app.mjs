// BullMQ with its default options. Arguments: `work` or `produce`, and the port.
// scripts/job_queues/application.py describes input and output.
import { appendFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { Queue, Worker } from 'bullmq'

const QUEUE = 'mail'
const WORKER_CONCURRENCY = 4

const [role, port] = process.argv.slice(2)
const address = number => ({ host: '127.0.0.1', port: Number(number) })
const sentinels = process.env.SENTINELS?.split(' ').map(address)
const connection = sentinels ? { sentinels, name: '{bullmq}', failoverDetector: true, sentinelCommandTimeout: 1000 } : address(port)
const report = (event, id) => appendFileSync(process.env.EVENTS, `${event} ${id}\n`)
const logError = error => console.error(String(error))

function work() {
  const worker = new Worker(QUEUE, async job => report('ran', job.id), { connection, concurrency: WORKER_CONCURRENCY })
    .on('error', logError)
    .on('failed', (job, error) => logError(`${job?.id} has failed: ${error}`))
    .on('stalled', id => logError(`${id} has stalled`))
  process.once('SIGTERM', () => worker.close().then(() => process.exit(0)))
}

async function produce() {
  const queue = new Queue(QUEUE, { connection }).on('error', logError)
  for await (const jobId of createInterface({ input: process.stdin })) {
    try {
      await queue.add('send', {}, { jobId })
      report('added', jobId)
    } catch (error) {
      logError(error)
      report('refused', jobId)
    }
  }
  for (const id of await queue.getRanges(['completed'], 0, -1)) report('completed', id)
  await queue.close()
  // ioredis leaves its connections to the Sentinels open.
  process.exit(0)
}

await (role === 'work' ? work() : produce())
