// The card at the top: the cluster's health, or the reason why the page does not know it.

// renderHeadline shows a title above some elements. level is healthy, warn, bad or unknown.
function renderHeadline(level, title, ...details) {
  $('health').className = `card ${level}`
  render('health', element('span.sign', {'aria-hidden': 'true'}, {healthy: '✓', warn: '⚠', bad: '✕', unknown: '?'}[level]), element('div', null, element('p.big', null, title), details))
  document.title = `${title} · Unkai`
}

const paragraph = (...text) => element('p', null, text)

const verdictText = text => userLines(replaceNodeIDs(text))
const capitalize = text => text[0].toUpperCase() + text.slice(1)

// A command keeps its node IDs, because a name can be ambiguous.
function nextStepLines(step) {
  const ending = step.command ? [': ', element('code', null, userText(step.command))] : '.'
  const action = [element('b', null, 'Next step: '), verdictText(step.action || step.text)]
  return step.fallback ? [paragraph(action, '.'), paragraph(verdictText(capitalize(step.fallback)), ending)] : paragraph(action, ending)
}

function findingsList(findings) {
  const item = f => element('li', null, verdictText(`${capitalize(replaceNodeIDs(f.subject.kind === 'cluster' ? f.fact : `${f.process}: ${f.fact}`))}; ${f.remedy}`), ' ', quiet(`[${f.code}]`))
  return findings.length > 0 && element('ul', null, findings.map(item))
}

// consequencesPanel folds the findings that end with their cause.
function consequencesPanel(phrases, findings) {
  const maxPhrases = 2, more = phrases.slice(maxPhrases)
  const summary = ['As a result: ', verdictText(phrases.slice(0, maxPhrases).join('; ') || pluralize(findings.length, 'further finding')), more.length > 0 && `; ${more.length} more`]
  if (!findings.length && !more.length) return phrases.length > 0 && paragraph(summary, '.')
  return element('details', {'data-id': 'consequences'}, element('summary', null, summary), more.length > 0 && paragraph('Also: ', verdictText(more.join('; ')), '.'), findingsList(findings))
}

// renderVerdict shows the root cause, the next step, any other causes and warnings, and then the consequences.
function renderVerdict(d) {
  const causes = d.findings.filter(f => !f.caused_by && !(f.brief && f.code === d.cause))
  const isHealthy = d.health === 'healthy', hasWarning = d.findings.some(f => f.severity === 'warning')
  const level = isHealthy && !hasWarning ? 'healthy' : isHealthy || d.health === 'degraded' ? 'warn' : 'bad'
  renderHeadline(level, `${capitalize(d.health)}: ${escapeInvisible(replaceNodeIDs(d.headline))}`,
    d.next_step && nextStepLines(d.next_step),
    !isHealthy && d.availability && paragraph(verdictText(capitalize(d.availability)), '.'),
    findingsList(causes),
    consequencesPanel(d.consequences || [], d.findings.filter(f => f.caused_by)))
}

// ownName is the name of the node that serves the page. otherPages has the name and URL of the other nodes, by ID.
let ownName = 'This node', otherPages = new Map()

// rememberPages keeps the URL of a node that is down, because such a node reports no address.
function rememberPages(d, status) {
  ownName = nodeName(status.node)
  const others = d.nodes.filter(n => n.id !== status.node).sort((a, b) => b.alive - a.alive || byName(a, b))
  otherPages = new Map(others.map(n => [n.id, {name: nodeName(n.id), url: n.http ? pageURL(n) : otherPages.get(n.id)?.url}]))
}

// pageURL returns nothing if the node's HTTP port is off, or on loopback while the cluster spans several hosts.
function pageURL(n) {
  const hostOf = address => address.replace(/:\d+$/, ''), isLoopback = host => /^(127\.|\[::1\]$|localhost$)/.test(host)
  const host = hostOf(n.http), port = n.http.slice(host.length)
  if (!port || isLoopback(host) && !isLoopback(hostOf(n.peer))) return
  const isOwnHost = ['', '0.0.0.0', '[::]', hostOf(n.peer)].includes(host) // A certificate has the node's name.
  return `${n.process?.certificate_expires ? 'https' : 'http'}://${isOwnHost ? hostOf(n.name || n.peer) : host}${port}/`
}

function otherPagesLine() {
  const pages = [...otherPages.values()].filter(p => p.url).slice(0, 5)
  if (!pages.length) return otherPages.size > 0 && paragraph('Open the page of another node, or run unkai status there.')
  return paragraph('Try another node: ', pages.map((p, i) => [i > 0 && ', ', element('a', {href: p.url}, p.name)]))
}

// renderNoResponse dims the data that the node sent last.
function renderNoResponse() {
  document.body.className = 'old'
  render('seen', lastResponseAt && `no response for ${formatDuration(Math.round((Date.now() - lastResponseAt) / 1000))}`)
  renderHeadline('warn', `${ownName} does not respond`, paragraph(outage && `${outage.message} `, 'The state of the cluster is unknown.'), otherPagesLine())
}

// renderPendingLogin explains a request that hangs although the node runs.
function renderPendingLogin() {
  document.body.className = 'old'
  render('seen')
  renderHeadline('unknown', 'A login is pending', paragraph("Enter your username and password in the browser's prompt. If it shows none, the node is running but slow to respond."))
}

// renderOutdated dims the data from before the page was hidden.
function renderOutdated() {
  document.body.className = 'old'
  renderHeadline('unknown', 'Updating …', paragraph('The page did not refresh while it was hidden.'))
}

// renderRefusal explains why the node has not sent the state of the cluster.
function renderRefusal(error) {
  const isDenied = error.code === 401 || error.code === 403
  $('find').hidden = isDenied
  document.body.className = ''
  for (const id of isDenied ? ['seen', 'size', 'found'] : ['seen']) render(id)
  if (error.code === 401) renderHeadline('warn', 'Authentication required', paragraph('Reload the page to enter a username and password.'))
  else if (error.code === 403) renderHeadline('warn', 'Cluster status is hidden', paragraph('It requires the monitor permission. The Keys tab shows the keys that you may read. Open a private window to log in as another user.'))
  else renderHeadline('warn', error instanceof HTTPError ? 'This node is not ready' : 'The page cannot show the status', paragraph(userLines(error.message)), otherPagesLine())
}
