// The overview: fault tolerance, jobs, nodes, gateways and charts.
const maxRows = 40 // Larger clusters are drawn as a grid of cells.

// A node is shown by its host name or address, or by its ID if two nodes share that.
let nodeNames = new Map()
function updateNodeNames(all) {
  const times = new Map(), address = n => n.name || n.peer
  for (const n of all) times.set(address(n), (times.get(address(n)) || 0) + 1)
  nodeNames = new Map(all.map(n => [n.id, address(n) && times.get(address(n)) === 1 ? address(n) : n.id]))
}
const nodeName = (id, peer) => nodeNames.get(id) || peer || id
const nodeIDPattern = /\b[0-9a-f]{16}\b/g
const replaceNodeIDs = text => text.replace(nodeIDPattern, id => nodeName(id))
const abbreviateList = names => names.length > 4 ? `${names.slice(0, 3).join(', ')} and ${names.length - 3} more` : names.join(', ')

// describeJob returns the command that starts the job, or a phrase if verbose is set.
function describeJob(job, verbose) {
  const all = (job.nodes || []).map((id, i) => nodeName(id, job.names?.[id] || job.peers?.[i])), targets = job.kind === 'replace' ? all.join(' with ') : abbreviateList(all)
  const zone = job.zone != null && (escapeInvisible(job.zone) || "''")
  if (!verbose) return zone ? `rezone ${targets} ${zone}` : [job.kind, targets, job.weight || job.replicas].filter(Boolean).join(' ')
  switch (job.kind) {
    case 'attach': return `Moving data to ${targets}`
    case 'detach': return `Moving data off ${targets}`
    case 'replace': return `Replacing ${targets}`
    case 'weigh': return zone ? `Moving ${targets} to zone ${zone}` : `Changing the weight of ${targets} to ${job.weight}`
    case 'rebalance': return 'Rebalancing data across nodes'
    case 'replicas': return `Changing the replication factor to ${job.replicas}`
  }
  return `${job.kind} ${targets}`
}

function describeFaultTolerance(d) {
  const s = d.survival, n = Math.min(s.writes.nodes, s.reads.nodes)
  const free = d.nodes.filter(m => m.alive && m.present && !s.needed.includes(m.id)).map(m => nodeName(m.id))
  if (n < 0) return ['Tolerates no failure', 'Some keys are already unavailable. Keep the running nodes up.']
  if (n > 0) {
    const zones = s.writes.zones == null ? 0 : Math.min(s.writes.zones, s.reads.zones)
    return [`Tolerates ${pluralize(n, 'node failure')}`, `${zones ? `It also tolerates losing ${zones} of ${s.zones.length} zones. ` : ''}${s.restart_safe ? 'Restart nodes one at a time.' : s.restart_unconfirmed ? 'Do not restart nodes now.' : ''}`]
  }
  if (free.length) return [free.length > 3 ? `Tolerates losing any 1 of ${pluralize(free.length, 'node')}` : `Tolerates losing only ${free.join(' or ')}`, `Losing one of the ${s.needed.length} nodes marked below makes some keys unavailable.`]
  return [s.away.length ? 'Tolerates no further failure' : 'Tolerates no node failure', d.quorum.n === 1 ? 'Each key has one replica.' : 'If a node fails now, some keys become unavailable. Keep the running nodes up.']
}

// activityPanel returns nothing unless a job runs or is scheduled.
function activityPanel(d) {
  const j = d.job
  if (j) {
    const slow = (j.slowed || []).map(s => nodeName(s.node))
    return [
      element('p.big', null, `${j.state === 'running' ? '' : `${j.state}: `}${describeJob(j, true)}`),
      element('div.bar.progress', {role: 'progressbar', 'aria-valuenow': Math.floor(100 * j.progress)}, element('div.holds', {width: `${100 * j.progress}%`})),
      element('p.quiet', null, `${formatPercent(j.progress)}, ${bytes(j.moved.bytes)} of ${bytes(j.planned.bytes)}${j.bytes_per_second ? `, ${bytes(j.bytes_per_second)}/s` : ''}${j.auto ? '; started automatically' : ''}`),
      (j.waits || []).slice(0, 3).map(w => element('p.quiet', null, `Waiting for ${replaceNodeIDs(w)}`)),
      slow.length && element('p.quiet', null, `Throttled to protect client latency: ${abbreviateList(slow)}`),
    ]
  }
  const coming = d.nodes.filter(n => n.prospect)
  if (coming.length) {
    const p = coming[0].prospect, act = `${p.do === 'attach' ? 'attached' : 'replaced'}${p.by ? ` by ${nodeName(p.by)}` : ''}`
    return [element('p.big', null, p.why ? 'Waiting' : 'A job is scheduled'), element('p.quiet', null, `${nodeName(coming[0].id)} ${p.why ? 'is not' : 'will be'} automatically ${act}${p.why ? `: ${replaceNodeIDs(p.why)}` : ''}`)]
  }
}

// describeTimeLeft returns nothing if no work is pending.
function describeTimeLeft(d, status) {
  const wait = d.nodes.map(n => n.prospect).find(p => p && p.seconds)
  const j = d.job
  if (j?.blocked) return ['Blocked', 'The job cannot continue without help. See the next step above.', true]
  if (j && j.seconds_left) return [formatDuration(j.seconds_left), `until about ${formatTime(Date.now() + 1000 * j.seconds_left)}`]
  if (j) return [j.seconds_expected ? `About ${formatDuration(j.seconds_expected)} in total` : 'No estimate yet', j.state === 'paused' ? 'The job is paused.' : j.seconds_expected ? 'as planned' : '']
  if (wait) return [formatDuration(Math.max(1, wait.seconds)), 'until the job starts']
  if (d.survival.damaged) return ['A store needs recovery', 'A node cannot use its store. Run unkai status for the next step.']
  if (d.survival.corrupt) return ['Restoring corrupt records', 'They are read from the other replicas.']
  const differing = !d.survival.away.length && status.repair?.unreconciled
  if (differing) return ['Repairing replicas', `${pluralize(differing, 'key')} differed in the last comparison.`]
}

const byName = (a, b) => nodeName(a.id).localeCompare(nodeName(b.id), 'en', {numeric: true})

// nodeState returns a symbol, a label, a CSS class and a sort rank (0 is most urgent).
function nodeState(n, d) {
  if (!n.alive && n.finding !== 'node_slow') return ['✕', n.down_seconds ? `down for ${formatDuration(n.down_seconds)}` : 'down', 'away', 0]
  if (n.problem) return ['!', replaceNodeIDs(n.problem), 'odd', 1]
  if (d.survival.needed.includes(n.id)) return ['▲', n.joining ? 'receiving data; must stay up' : 'must stay up', 'needed', 2]
  const fault = d.findings.find(f => f.subject.id === n.id && ['critical', 'degraded'].includes(f.severity))
  if (fault) return ['!', fault.code.replaceAll('_', ' '), 'odd', 1]
  if (n.joining) return ['◐', 'receiving data', 'odd', 3]
  return n.state === 'attached' ? ['✓', 'up', 'ok', 5] : ['◌', n.state === 'recognised' ? 'joined, no data yet' : n.state, 'odd', 4]
}

// nodeFigures returns the cells below nodeHeadings. A node that is down has none.
const nodeHeadings = [...processHeadings, 'Store']
function nodeFigures(n) {
  if (!n.alive) return figureCells(nodeHeadings, [])
  const l = latest.get(n.id), ops = n.process ? n.served_per_second || 0 : l?.ops
  return figureCells(nodeHeadings, [...processFigures(ops, l && l.p99 / 1000, l?.failed, n.process), formatUsage(n)])
}

const isNearlyFull = n => n.limit && n.used > .85 * n.limit
const hasReported = n => n.alive && n.listen
const formatUsage = n => !hasReported(n) ? 'unknown' : n.limit ? `${bytes(n.used)}, ${formatPercent(n.used / n.limit)}` : bytes(n.used)

// replicaHistogram shows the buckets by their number of reachable replicas.
function replicaHistogram(d) {
  const n = d.quorum.n, all = [...d.answering].reverse()
  return [
    element('h2', null, 'Reachable replicas'),
    element('div.bar', null, all.map(a => element(a.replicas >= n ? 'div.holds' : 'div.lacks', {width: `${100 * a.buckets / d.buckets}%`}))),
    element('div.legend', null, all.map(a => element(a.replicas >= n ? 'span' : 'span.thin', null, `${a.replicas >= n ? '' : '⚠ '}${pluralize(a.buckets, 'bucket')}: ${a.replicas} of ${n}`))),
  ]
}

// summarizeVersions counts the nodes that run each version.
function summarizeVersions(nodes, versionOf) {
  const counts = new Map()
  for (const n of nodes) counts.set(versionOf(n), (counts.get(versionOf(n)) || 0) + 1)
  return note('Versions: ', userText([...counts].map(([version, n]) => `${version} on ${pluralize(n, 'node')}`).join(', ')))
}

function placementPanel(d, releases) {
  const versions = new Map(releases.map(r => [r.node, r.version])), versionOf = n => n.alive && versions.get(n.id) || 'unknown'
  const all = d.nodes.map(n => ({n, s: nodeState(n, d)})).sort((a, b) => a.s[3] - b.s[3] || byName(a.n, b.n))
  const width = x => ({width: `${100 * x / d.buckets}%`})
  const nodeTable = (list, bars) => element('div.scroll', null, element('table.list.figures', null,
    element('tr', null, element('th', null, 'Node'), element('th', {width: bars ? '12%' : ''}, bars ? 'Buckets' : 'Problem'), nodeHeadings.map(h => element('th.n', null, h))),
    list.map(({n, s}) => element(n.alive ? 'tr' : 'tr.dead', null,
      element('td', null, element('span.name', {title: `${n.peer}, ID ${n.id}`}, `${s[0]}\u00a0${nodeName(n.id)}`), element(s[2] === 'needed' && bars ? 'div.thin' : 'div.quiet', null, userText(n.zone), n.zone && bars && ', ', bars && [userText(s[1]), n.alive && [', version ', userText(versionOf(n))]])),
      element(bars ? 'td.less' : 'td', null, bars ? element('div.bar', {title: `${number(n.present)} of ${number(d.buckets)} stored${n.joining ? `, ${number(n.joining)} incoming` : ''}`}, element(n.alive ? 'div.holds' : 'div.gone', width(n.present)), element('div.comes', width(n.joining))) : element('bdi', null, s[3] < 5 && s[2] !== 'needed' ? s[1] : isNearlyFull(n) ? 'nearly full' : 'operations failed')),
      nodeFigures(n)))))
  const legendItem = (kind, text) => element('span', null, element(`i.${kind}`), text)
  if (all.length <= maxRows) {
    return [nodeTable(all, true), (d.moving > 0 || all[0].s[3] === 0) && element('div.legend.less', null, legendItem('holds', 'stored'), d.moving > 0 && legendItem('comes', 'incoming'), all[0].s[3] === 0 && legendItem('gone', 'on a node that is down')), d.gateways > 0 && note('Ops/s includes the work for gateways. Errors counts direct clients in the last hour.'), d.answering.some(a => a.replicas < d.quorum.n) && replicaHistogram(d)]
  }
  const zones = Map.groupBy(all, a => a.n.zone || '')
  const order = [...zones].sort(([a], [b]) => a.localeCompare(b, 'en', {numeric: true}))
  const kinds = [['away', '✕', 'down'], ['needed', '▲', 'must stay up'], ['odd', '', 'see below'], ['ok', '', d.survival.restart_unconfirmed ? 'up' : 'safe to restart']]
  const flagged = all.filter(a => a.s[3] < 5 && a.s[2] !== 'needed' || a.n.alive && (isNearlyFull(a.n) || (latest.get(a.n.id) || {}).failed))
  return [
    order.map(([zone, list]) => element('div.zone', null, element('p', {title: zone}, zone || 'no zone'), element('div.cells', null, list.sort((a, b) => byName(a.n, b.n)).map(({n, s}) =>
      element(`span.cell.${s[2]}`, {tabindex: 0, role: 'img', title: `${nodeName(n.id)}: ${s[1]}`, 'aria-label': `${nodeName(n.id)}: ${s[1]}`}, s[2] === 'away' ? '✕' : s[2] === 'needed' ? '▲' : ''))))),
    element('div.legend', null, kinds.map(([kind, sign, text]) => [all.filter(a => a.s[2] === kind).length, kind, sign, text]).filter(([n]) => n).map(([n, kind, sign, text]) =>
      element('span', null, element(`i.cell.${kind}`, null, sign), `${text}: ${number(n)}`))),
    summarizeVersions(d.nodes, versionOf), replicaHistogram(d), flagged.length > 0 && element('h2', null, 'Nodes that need attention'), flagged.length > 0 && nodeTable(flagged.slice(0, 8), false), flagged.length > 8 && element('p.quiet', null, `and ${flagged.length - 8} more`),
  ]
}

const retiredNodesNote = d => (d.retired || []).slice(0, 8).map(n =>
  note(`Retired: ${n.name || n.peer || n.id} is down and stores no buckets. Run unkai status to see how to remove it.`))

function recentJobsPanel(jobs) {
  const list = (jobs.ended || []).slice(-5).reverse()
  return table(['Job', 'Started', '#Duration', '#Moved', 'Result'], list.map(j =>
    [describeJob(j), formatDateTime(j.begun), formatDuration((j.ended - j.begun) / 1000 - (j.seconds_paused || 0)), bytes(j.moved.bytes), `${j.state}${j.auto ? ', automatic' : ''}`]))
}

// reportedKey links to the key of a hot key or slow operation. The name of a group is its scope, a space and its tag.
function reportedKey(entry) {
  if (entry.hidden) return quiet('hidden: requires read permission')
  if (entry.operation === 'list' || entry.operation === 'query') return prefixLink(entry.key)
  const key = exactKey(entry), scopeEnd = key.indexOf(' {')
  if (!entry.group_hash) return key && element('a', {href: keysLink({prefix: !entry.key_base64 && entry.key, key})}, byteText(key))
  return element('a', {href: keysLink({hash: entry.group_hash})}, 'keys with the tag ', byteText(key.slice(scopeEnd + 1)), scopeEnd > 0 && [' in ', byteText(key.slice(0, scopeEnd))])
}

function hotKeysPanel(hot) {
  if (!hot.keys.length) return element('p.quiet', null, 'No hot keys.')
  const conflicts = k => k.conflicts_per_second > 0 && element('div.thin', null, `${number(k.conflicts_per_second)} conflicts/s`)
  return table(['Key', '#Ops/s'], hot.keys.slice(0, 8).map(k =>
    [[element('span', {title: `replicas: ${k.replicas.map(id => nodeName(id)).join(', ')}`}, reportedKey(k)), conflicts(k)], number(k.operations_per_second)]), false)
}

function clientPortsPanel(d) {
  const nodes = d.nodes.filter(n => n.client_addresses).sort(byName)
  return [
    table(['Node', 'memcached', 'Redis', 'Sentinel'], nodes.slice(0, maxRows).map(({id, client_addresses: a}) => [nodeName(id), ...[a.memcached, a.redis, a.sentinel].map(address => userText(address || 'off'))])),
    note(nodes.length > maxRows ? `and ${number(nodes.length - maxRows)} more` : 'Every node serves every key.'),
  ]
}

// groupRefusals adds up the refusals that several processes report for the same command and reason.
function groupRefusals(d) {
  const sources = [...d.nodes.map(n => [nodeName(n.id), n]), ...(d.gateway_list || []).map(g => [gatewayName(g), g.report])]
  const all = sources.flatMap(([name, report]) => (report?.redis_refusals || []).map(r => ({...r, name})))
  const groups = Map.groupBy(all, r => `${r.command} ${r.reason}`)
  return [...groups].map(([id, list]) => ({...list[0], id, count: sum(list.map(r => r.count)), names: list.map(r => r.name)})).sort((a, b) => b.count - a.count)
}

function refusalsPanel(groups) {
  const maxGroups = 10
  const entry = g => element('details', {'data-id': g.id},
    element('summary.inline', null, element('b', null, userText(g.command.replaceAll('|', ' ').toUpperCase())), ` ${pluralize(g.count, 'time')}: `, userText(g.reason.replaceAll('_', ' '))),
    userText(g.remedy), element('div.quiet', null, 'At ', userText(abbreviateList(g.names))))
  return [
    groups.slice(0, maxGroups).map(entry),
    groups.length > maxGroups && note(`and ${number(groups.length - maxGroups)} more`),
  ]
}

function gatewaysPanel(d) {
  const list = d.gateway_list || [], missing = d.disconnected_gateways || [], maxGateways = 100, headings = [...processHeadings, 'Clients']
  const missingRow = g => element(g.stopped ? 'tr' : 'tr.dead', null,
    element('td', null, element('span.name', null, '✕\u00a0', userText(formatGateway(g))), element('div.quiet', null, `${g.stopped ? 'stopped' : 'disconnected; last report'} ${formatDuration(g.seconds_ago)} ago`)),
    figureCells(headings, []))
  if (!list.length && !missing.length) return element('p.quiet', null, `${pluralize(d.gateways, 'gateway')}; details unknown`)
  const omitted = sum([list, missing].map(gateways => Math.max(0, gateways.length - maxGateways)))
  const row = g => {
    const r = g.report, p99 = r?.process && Math.max(r.latencies?.reads?.p99_seconds || 0, r.latencies?.writes?.p99_seconds || 0)
    const details = r ? [`${g.address}, version `, userText(r.version), `, up ${formatDuration(r.uptime_seconds)}`] : 'connected, but has not reported recently'
    return element('tr', null,
      element('td', null, element('span.name', null, userText(gatewayName(g))), element('div.quiet', null, details)),
      figureCells(headings, r ? [...processFigures(r.reads_per_second + r.writes_per_second, p99, r.failures, r.process), number(r.connections)] : []))
  }
  return [
    element('div.scroll', null, element('table.list.figures', null,
      element('tr', null, element('th', null, 'Gateway'), headings.map(h => element('th.n', null, h))), missing.slice(0, maxGateways).map(missingRow), list.slice(0, maxGateways).map(row))),
    note('Errors counts from the start of each gateway.'),
    omitted > 0 && note(`and ${number(omitted)} more`),
  ]
}

// hour is the last response of /v1/history, and latest summarizes it per node.
let hour = {nodes: []}, historyFetchedAt = 0, latest = new Map()
function updateHistory(feed) {
  hour = feed.data || {nodes: []}
  historyFetchedAt = feed.fetchedAt
  latest = new Map(hour.nodes.filter(n => n.reads.length).map(n => [n.node, {
    ops: (n.reads.at(-1) + n.writes.at(-1)) / hour.seconds, p99: Math.max(n.read_p99_us.at(-1), n.write_p99_us.at(-1)) / 1000, failed: sum(n.failures),
  }]))
}

// mergeSamples returns the samples of one node, or of all nodes and gateways if nodeID is empty.
// Percentiles cannot be added, so it takes their maximum. A latency of null is unknown.
// The counts of a partial sample are lower bounds.
function mergeSamples(d, nodeID) {
  const nodes = hour.nodes.filter(n => !nodeID || n.node === nodeID), total = !nodeID && hour.total, sources = total ? [total] : nodes
  const length = Math.max(0, ...sources.map(n => n.reads.length)), all = []
  for (let back = length; back > 0; back--) {
    const partial = total ? total.partial.at(-back) : !nodeID && (d.gateways > 0 || hour.silent?.length > 0)
    const count = key => sum(sources.map(n => n[key].at(-back) || 0)), rate = key => count(key) / hour.seconds
    const high = key => Math.max(0, ...[...nodes, ...sources].map(n => n[key]?.at(-back) || 0)) / 1000 || null
    all.push({at: historyFetchedAt - 1000 * hour.seconds * (back - 1), partial, reads: rate('reads'), writes: rate('writes'), failed: count('failures'), read: high('read_p99_us'), write: high('write_p99_us')})
  }
  return all
}

const sum = list => list.reduce((a, b) => a + b, 0)
const mean = list => sum(list) / list.length
const worst = list => Math.max(...list) // Percentiles cannot be averaged.

// chart plots two fields of the samples. If there are too many, join downsamples them.
// An unknown value interrupts its line.
function chart(samples, label, unit, keys, join) {
  const from = samples[0].at, to = samples.at(-1).at, step = Math.ceil(samples.length / 150)
  const lines = keys.map(k => {
    const segments = [[]]
    for (let i = 0; i < samples.length; i += step) {
      const some = samples.slice(i, i + step), known = some.map(s => s[k]).filter(v => v !== null)
      if (known.length) segments.at(-1).push([some.at(-1).at, join(known)])
      else segments.push([])
    }
    return segments.filter(segment => segment.length)
  })
  const top = Math.max(1, ...lines.flat(2).map(([, v]) => v)), digit = 10 ** Math.floor(Math.log10(top)), high = [1, 2, 5, 10].map(x => x * digit).find(x => x >= top)
  const x = at => 58 + 242 * (at - from) / (to - from || 1), y = v => 75 - 65 * v / high
  const polyline = (tag, points) => points.length === 1 ? polyline(`${tag}.dot`, [points[0], points[0]]) : element(tag, {points: points.map(([at, v]) => `${x(at).toFixed(1)},${y(v).toFixed(1)}`).join(' ')})
  return element('svg', {viewBox: '0 0 302 92', role: 'img', 'aria-label': label},
    [0, high / 2, high].map(v => [element('line', {x1: 58, x2: 300, y1: y(v), y2: y(v)}), element('text', {x: 53, y: y(v) + 3, 'text-anchor': 'end'}, formatCompact(v) + unit)]),
    lines.map((segments, i) => segments.map(points => polyline(i ? 'polyline.b' : 'polyline', points))),
    element('text', {x: 58, y: 89}, formatTime(from)), element('text', {x: 300, y: 89, 'text-anchor': 'end'}, 'now'))
}

// describeErrors reports no errors only for the period in which every sample is complete.
function describeErrors(samples) {
  const errors = sum(samples.map(s => s.failed)), complete = samples.slice(samples.findLastIndex(s => s.partial) + 1)
  if (errors) return [element('b', null, `Errors: ${lowerBound(errors, complete.length < samples.length)}`), ` since ${formatTime(samples[0].at)}`]
  return complete.length ? [element('b', null, 'Errors: none'), ` since ${formatTime(complete[0].at)}`] : element('b', null, 'Errors: unknown')
}

function describeConnections(d, nodeID) {
  const nodes = d.nodes.filter(n => !nodeID || n.id === nodeID), reports = nodeID ? [] : (d.gateway_list || []).map(g => g.report).filter(Boolean)
  const partial = !nodes.every(hasReported) || !nodeID && reports.length < d.gateways
  return `Connections: ${lowerBound(sum([...nodes, ...reports].map(p => p.connections)), partial)}`
}

function historyPanel(d, status) {
  const nodeID = $('node-filter').value, samples = mergeSamples(d, nodeID)
  if (!samples.length) {
    const isDown = d.nodes.some(n => n.id === nodeID && !n.alive)
    const reason = isDown ? `${nodeName(nodeID)} is down, so its history is unavailable.` : 'No samples yet. Nodes take one every 10 seconds.'
    return [element('p', null, element('b', null, 'Operations/s: unknown')), element('p.quiet', null, reason)]
  }
  const last = samples.at(-1), ms = (v, rate) => rate === 0 && !last.partial ? 'none' : v === null ? 'unknown' : `${number(v)}\u00a0ms`
  const lastPartial = samples.findLast(s => s.partial)
  const trips = (status.links || []).filter(l => l.up && l.round_trip_seconds), slowest = trips.sort((a, b) => b.round_trip_seconds - a.round_trip_seconds)[0]
  return [
    element('p', null, element('span.key', null, element('b', null, '━ reads '), element('b', null, '╍ writes')), element('b', null, `Operations/s: ${lowerBound(last.reads + last.writes, last.partial)}`)),
    samples.length > 1 && chart(samples, 'Operations per second', '/s', ['reads', 'writes'], mean),
    element('p', {title: 'of the slowest node or gateway'}, element('b', null, 'p99 latency:'), ` reads ${ms(last.read, last.reads)}, writes ${ms(last.write, last.writes)}`),
    samples.length > 1 && samples.some(s => s.read !== null || s.write !== null) && chart(samples, 'p99 latency in milliseconds', ' ms', ['read', 'write'], worst),
    element('p', null, describeErrors(samples)),
    element('p.quiet', null, describeConnections(d, nodeID)),
    slowest && element('p.quiet', null, `Highest round-trip time: ${formatLatency(slowest.round_trip_seconds)}, to ${nodeName(slowest.node)}`),
    last.partial ? note('A node or gateway is missing from these totals.') : d.gateways > 0 && note(nodeID ? 'Clients of gateways are not counted here.' : `Totals include ${pluralize(d.gateways, 'gateway')}.`),
    !last.partial && lastPartial && note(`Until ${formatTime(lastPartial.at)}, a node or gateway may be missing from the totals.`),
  ]
}

// renderCard hides the card around an element if there is no content.
function renderCard(id, content) {
  $(id).parentElement.hidden = !content
  render(id, content)
}

async function refreshOverview(d, status) {
  // A node's version can change only across a restart, so the set of live nodes triggers a refetch.
  const liveNodes = d.nodes.filter(n => n.alive).map(n => n.id).join()
  const [jobs, hot, history, upgrade] = await Promise.all([poll('/v1/jobs', 0), poll('/v1/hot', 0), poll('/v1/history', slowInterval()), poll('/v1/upgrade', 60000, liveNodes)])
  const texts = ([title, text, isUrgent]) => [element(isUrgent ? 'p.big.thin' : 'p.big', null, title), text && element('p.quiet', null, text)]
  const activity = activityPanel(d), timeLeft = describeTimeLeft(d, status), refusals = groupRefusals(d)
  updateHistory(history)
  render('node-filter', element('option', {value: ''}, 'the whole cluster'), (d.nodes.length > 1 || d.gateways > 0) && [...d.nodes].sort(byName).map(n => element('option', {value: n.id}, nodeName(n.id))))
  render('fail', texts(describeFaultTolerance(d)))
  render('traffic', texts(describeTraffic(d)))
  render('backup', texts(describeLastBackup(d, status)))
  render('certificates', texts(describeCertificates(d, status)))
  $('activity').hidden = !activity && !timeLeft
  render('doing', activity)
  render('left', timeLeft && texts(timeLeft))
  render('nodes', placementPanel(d, upgrade.data?.nodes || []), retiredNodesNote(d))
  renderCard('refusals', refusals.length > 0 && refusalsPanel(refusals))
  renderCard('gateways', (d.gateways > 0 || d.disconnected_gateways?.length > 0) && gatewaysPanel(d))
  renderCard('jobs', jobs.error ? errorPanel(jobs.error, 'monitor') : jobs.data.ended?.length > 0 && recentJobsPanel(jobs.data))
  renderFeed('rates', history, () => historyPanel(d, status))
  renderFeed('hot', hot, hotKeysPanel)
}
