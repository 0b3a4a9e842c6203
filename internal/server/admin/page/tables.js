// The tables of settings, namespaces, indexes, users, slow operations and events.
const unresponsiveNote = ids => ids?.length > 0 && note(`Incomplete: no response from ${abbreviateList(ids.map(id => nodeName(id)))}.`)
const prefixLink = prefix => element('a', {href: keysLink({prefix})}, userText(prefix) || 'all keys')

const namespaceSettings = ns => [
  ns.evict && 'cache', ns.max_bytes && `at most ${bytes(ns.max_bytes)}`, ns.max_ttl_seconds && `TTL at most ${formatDuration(ns.max_ttl_seconds)}`,
  ns.home && `home ${escapeInvisible(ns.home)}`, ns.local && 'local', ns.hash_tags && 'hash tags',
].filter(Boolean).map(text => `, ${text}`).join('')

// Nodes count the keys by namespace only if a namespace exists. Otherwise all keys are strong, and d has their number.
function namespacesPanel(list, d) {
  const all = list.namespaces || [], counted = list.counted_seconds != null
  if (!all.length) return element('p.quiet', null, 'You may not read all keys of any namespace. Seeing the namespaces requires that, or the monitor permission.')
  const total = !counted && all.length === 1 && all[0].regime === 'strong' && d && estimateUsage(d)
  const count = (n, format) => counted ? lowerBound(n, list.silent?.length > 0, format) : 'unknown'
  const counts = ns => total ? [total.qualifier + number(total.count), total.qualifier + bytes(total.size), '0'] : [count(ns.keys), count(ns.bytes, bytes), count(ns.keys_with_siblings)]
  const isFull = ns => d?.findings?.some(f => f.code === 'namespace_full' && f.subject?.kind === 'namespace' && (f.subject.id ?? '') === ns.prefix)
  const markFull = (ns, text) => isFull(ns) ? element('span', null, text, ', ', element('span.dead', null, 'full')) : text
  return [
    table(['Prefix', 'Consistency', 'Quorums', 'Tolerates', '#Keys', '#Size', '#With siblings'], all.map(ns => [
      ns.prefix || all.length === 1 ? prefixLink(ns.prefix) : 'all other keys', markFull(ns, `${ns.regime}${ns.changing ? ' (changing)' : ''}${namespaceSettings(ns)}`), `N=${list.n} R=${ns.r} W=${ns.w}`,
      ns.survives < 0 ? element('span.dead', null, 'some keys are unavailable') : pluralize(ns.survives, 'node failure'), ...counts(ns),
    ])),
    counted ? note(`Keys were counted ${formatDuration(list.counted_seconds)} ago.`) : !total && d && note('The nodes have not counted all keys yet.'),
    all.some(ns => ns.hash_tags) && note('In a namespace with hash tags, the keys of each tag count as one.'),
    unresponsiveNote(list.silent),
  ]
}

// settingsPanel lists each setting once, with the nodes that have each of its values.
function settingsPanel(list) {
  const nodes = list.nodes || [], settings = new Map()
  for (const n of [...nodes].sort((a, b) => byName({id: a.node}, {id: b.node}))) {
    for (const s of n.settings || []) {
      const entry = settings.get(s.name) || {name: s.name, isDefault: true, values: new Map()}
      entry.isDefault &&= s.default
      entry.values.set(s.value, [...entry.values.get(s.value) || [], nodeName(n.node)])
      settings.set(s.name, entry)
    }
  }
  const maxValues = 6
  const value = ([text, names]) => element('div', null, userText(text) || quiet('not set'), names.length < nodes.length && quiet(` on ${abbreviateList(names)}`))
  const row = s => [element('span.address', null, s.name), [[...s.values].slice(0, maxValues).map(value), s.values.size > maxValues && quiet(`and ${s.values.size - maxValues} more values`)]]
  const all = [...settings.values()], changed = all.filter(s => !s.isDefault), defaults = all.filter(s => s.isDefault)
  return [
    changed.length ? table(['Setting', 'Value'], changed.map(row), false) : element('p.quiet', null, 'No node reports a changed setting.'),
    defaults.length > 0 && element('details', null, element('summary', null, `${pluralize(defaults.length, 'setting')} at the default`), table(['Setting', 'Value'], defaults.map(row), false)),
    unresponsiveNote(list.unresponsive),
  ]
}

function indexesPanel(list) {
  if (!list.indexes?.length) return element('p.quiet', null, 'No indexes. Create one with unkai index add.')
  const state = x => x.built >= 1 ? 'ready' : `building, ${formatPercent(x.built)}${x.left_seconds ? `, ${formatDuration(x.left_seconds)} left` : ''}`
  return [
    table(['Prefix', 'Field', 'State', '#Unreadable'], list.indexes.map(x => [
      prefixLink(x.prefix), userText(x.field), [state(x), (x.waits || []).slice(0, 3).map(w => element('div.quiet', null, userText(replaceNodeIDs(w))))],
      lowerBound(x.unreadable_values || 0, list.silent?.length > 0),
    ])),
    unresponsiveNote(list.silent),
  ]
}

function usersPanel(list) {
  return [
    list.users?.length > 0 && table(['User', 'Permissions', 'Keys', 'Login'], list.users.map(u =>
      [userText(u.name), (u.can || []).join(', '), u.prefixes?.length ? u.prefixes.map(p => element('div', null, userText(p))) : 'all', u.password ? 'password' : 'certificate'])),
    element('p.quiet', null, list.users?.length ? '' : 'No users. ', list.required ? 'Clients must authenticate.' : 'Anonymous clients have every permission.'),
  ]
}

function describeSlowOperation(op) {
  const parts = [
    op.queue_seconds && `queue ${formatLatency(op.queue_seconds)}`, op.store_seconds && `store ${formatLatency(op.store_seconds)}`,
    op.replicas_seconds && `replicas ${formatLatency(op.replicas_seconds)}${op.last ? ` (slowest: ${nodeName(op.last)})` : ''}`, op.coordinator && `forwarded to ${nodeName(op.coordinator)}`,
  ]
  return [op.failed && element('div.dead', null, op.in_doubt ? 'in doubt: ' : 'failed: ', userLines(replaceNodeIDs(op.failed))), parts.filter(Boolean).join(', ')]
}

function slowLogPanel(log) {
  const all = log.operations || [], maxOperations = 100
  return [
    all.length ? table(['Time', 'At', 'Operation', 'Key', '#Latency', 'Details'], all.slice(0, maxOperations).map(op =>
      [formatTimestamp(op.ended), op.gateway ? ['gateway ', userText(op.gateway)] : nodeName(op.node), op.operation, reportedKey(op), op.seconds ? formatLatency(op.seconds) : 'unknown', describeSlowOperation(op)])) : element('p.quiet', null, 'None recorded.'),
    note(`Nodes and gateways record operations, listings and queries that fail or take more than ${formatLatency(log.above_seconds)}.`, all.length > maxOperations && ` These are the latest ${maxOperations}; unkai slow shows more.`),
    unresponsiveNote(log.silent),
  ]
}

function eventsPanel(list) {
  const all = list.events || []
  // An audited target may be a client's text that only looks like a node ID, so keep the original as a tooltip.
  // An ID stays if the text has the node's name already.
  const addNames = text => text.replace(nodeIDPattern, id => text.includes(nodeName(id)) ? id : nodeName(id))
  const withNames = text => text && element('span', {title: escapeInvisible(text)}, userText(addNames(text)))
  return [
    all.length ? table(['Time', 'Event', 'User', 'Client', 'Outcome', 'Node'], all.map(e => [
      formatTimestamp(e.time), [element('b', null, userText(e.action)), ' ', withNames(e.target), e.detail && e.detail !== nodeName(e.target) && element('div.quiet', null, withNames(e.detail))],
      e.kind === 'audit' && (userText(e.user) || quiet('anonymous')), [userText(e.client), e.gateway && element('div.quiet', null, 'via gateway ', userText(e.gateway))],
      e.outcome && element(e.outcome === 'ok' ? 'span' : 'span.dead', null, e.outcome, e.error && [': ', userLines(e.error)]), e.node && nodeName(e.node),
    ])) : element('p.quiet', null, 'None recorded.'),
    list.audit_hidden && note('Audit events are hidden: they require the operate permission.'),
    unresponsiveNote(list.unresponsive),
  ]
}

const refreshTable = async (id, path, panel, permission) => renderFeed(id, await poll(path, slowInterval()), panel, permission)
const refreshSlowLog = () => refreshTable('slow-log', '/v1/slow', slowLogPanel)
const refreshEvents = () => refreshTable('event-log', '/v1/events', eventsPanel)
function refreshConfiguration(d) {
  renderCard('client-ports', d && clientPortsPanel(d))
  return Promise.all([
    refreshTable('settings', '/v1/settings', settingsPanel), refreshTable('namespaces', '/v1/namespaces', list => namespacesPanel(list, d)),
    refreshTable('indexes', '/v1/indexes', indexesPanel), refreshTable('users', '/v1/users', usersPanel, 'operate'),
  ])
}
