// The cards at the top of the overview, and the figures that nodes and gateways share.
// A describe function returns a title, a line of detail, and whether the operator should act.
const day = 86400 // seconds
// One host can run several gateways, so the name includes the address, as it does in findings and events.
const formatGateway = ({host, listen}) => `${host} (${listen})`
const gatewayName = g => g.report ? formatGateway(g.report) : g.address

// secondsSince uses the cluster's time, because the viewer's clock may be wrong.
const secondsSince = (ms, status) => ((status.clock?.time || Date.now()) - ms) / 1000

function describeTraffic(d) {
  const samples = mergeSamples(d, ''), last = samples.at(-1)
  if (!last) return ['No figures yet', 'Nodes take a sample every 10 seconds.']
  const rate = last.reads + last.writes, p99 = rate && Math.max(last.read, last.write), failed = sum(samples.slice(-6).map(s => s.failed))
  const title = rate || last.partial ? `${lowerBound(rate, last.partial, formatCompact)} ops/s` : 'No operations'
  const errors = failed ? `${pluralize(failed, 'error')} in the last minute.` : 'No errors reported in the last minute.'
  return [title[0].toUpperCase() + title.slice(1), `${p99 ? `p99 ${formatLatency(p99 / 1000)}. ` : ''}${errors}`, failed > 0]
}

function describeLastBackup(d, status) {
  if (!d.last_backup_at) return ['None recorded', 'No full backup has completed since the nodes started.', true]
  const age = Math.max(1, secondsSince(d.last_backup_at, status))
  return [`${formatDuration(age)} ago`, `Completed ${formatDateTime(d.last_backup_at)}`, age > 2 * day]
}

function describeCertificates(d, status) {
  const all = [...d.nodes.map(n => [nodeName(n.id), n.process]), ...(d.gateway_list || []).map(g => [escapeInvisible(gatewayName(g)), g.report?.process])]
  const dates = all.filter(([, p]) => p?.certificate_expires).map(([name, p]) => [name, Date.parse(p.certificate_expires)]).sort((a, b) => a[1] - b[1])
  if (!dates.length) return ['None in use', 'Clients connect without TLS.']
  const [name, expires] = dates[0], left = -secondsSince(expires, status), where = `on ${new Date(expires).toLocaleDateString()}, at ${name}`
  return left > 0 ? [`${formatDuration(left)} left`, `The first expires ${where}`, left < 30 * day] : ['Expired', `The first expired ${where}`, true]
}

// estimateUsage returns the number and size of all keys, or null. Each bucket has about the same share of them.
function estimateUsage(d) {
  const reporting = d.nodes.filter(hasReported), replicas = sum(reporting.map(n => n.present + n.leaving))
  if (!replicas) return null
  const total = field => sum(reporting.map(n => n[field])) * d.buckets / replicas
  // A replica may lack keys. Only nodes that store every bucket can confirm each other's count.
  const holders = d.nodes.filter(n => n.present > 0)
  const doAgree = holders.every(n => n.present === d.buckets && n.items === holders[0].items)
  const isExact = !d.moving && holders.every(hasReported) && (doAgree || d.quorum.n === 1)
  return {count: Math.round(total('items')), size: total('bytes'), qualifier: isExact ? '' : 'about '}
}

const processHeadings = ['Ops/s', 'p99', 'Errors', 'CPU', 'Memory']

// processFigures returns the texts below processHeadings. Each argument may be unknown.
function processFigures(ops, p99Seconds, errors, p) {
  const known = (value, format) => value == null ? 'unknown' : format(value)
  const memory = used => p.memory_limit_bytes ? `${bytes(used)}, ${formatPercent(used / p.memory_limit_bytes)}` : bytes(used)
  return [
    known(ops, number), known(p99Seconds, s => s ? formatLatency(s) : '-'), known(errors, number),
    known(p?.cpu_cores || null, () => element('span', {title: `${number(p.cpu_cores_used)} of ${pluralize(p.cpu_cores, 'core')}`}, formatPercent(p.cpu_cores_used / p.cpu_cores))),
    known(p?.memory_bytes, memory),
  ]
}

const figureCells = (headings, figures) => headings.map((h, i) => element('td.n', {'data-label': h}, figures[i]))
