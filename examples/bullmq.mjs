// A BullMQ queue that finds a live node through the Sentinel ports. Nothing in it is special to ringkv.
//
// Run `scripts/start_cluster.sh`, then the following, and kill or restart nodes while the jobs run. Arguments name other Sentinels, as host:port.
//
//     npm install --no-save --prefix examples bullmq ioredis && node examples/bullmq.mjs
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'

const JOBS = 100
const JOB_MS = Number(process.env.JOB_MS ?? 300)
const addresses = process.argv.length > 2 ? process.argv.slice(2) : ['127.0.0.1:27001', '127.0.0.1:27002', '127.0.0.1:27003']
const sentinels = addresses.map(address => address.split(':')).map(([host, port]) => ({ host, port: Number(port) }))
// With `failoverDetector`, the client also leaves a node that hangs.
const connection = { sentinels, name: 'mymaster', failoverDetector: true, sentinelCommandTimeout: 1000 }
const report = error => console.error(`going on after: ${error.message}`)

// When a node dies, a request may have taken effect although it has failed. With an id, a job that is sent twice is added once.
// With several attempts, a job runs again if its result was lost. So a job must be safe to repeat.
const queue = new Queue(`mail-${process.pid}`, { connection, defaultJobOptions: { attempts: 3 } }).on('error', report)
const jobs = Array.from({ length: JOBS }, (_, index) => ({ name: 'send', data: index + 1, opts: { jobId: `mail-${index}` } }))
while (!await queue.addBulk(jobs).catch(report)) await sleep(200)

const worker = new Worker(queue.name, async job => {
  console.log(`sending mail ${job.data} of ${JOBS}`)
  await sleep(JOB_MS)
}, { connection }).on('error', report)

while (await queue.getCompletedCount().catch(report) !== JOBS) await sleep(200)
console.log(`all ${JOBS} jobs are done`)
await worker.close()
await queue.obliterate()
await queue.close()
// With ioredis 5, the process would not end by itself.
process.exit(0)
