// The nodes that scripts/start_cluster.sh has started.
import { readFileSync } from 'node:fs'

export function readNodes(stateDirectory) {
  const rows = readFileSync(`${stateDirectory}/nodes`, 'utf8').trim().split('\n').map(line => line.split('\t'))
  return rows.map(([id, pid, host, port]) => ({ id, pid: Number(pid), host, port: Number(port) }))
}

// A process that has ended stays a zombie if nobody collects it.
export function hasEnded(pid) {
  try {
    return /^State:\s+Z.*^Threads:\s+1$/ms.test(readFileSync(`/proc/${pid}/status`, 'utf8'))
  } catch (error) {
    if (['ENOENT', 'ESRCH'].includes(error.code)) return true
    throw error
  }
}
