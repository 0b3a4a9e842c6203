// The card at the top: the cluster's health, or the reason why the page does not know it.

// renderHeadline shows a title above some elements. level is healthy, warn, bad or unknown.
function renderHeadline(level, title, ...details) {
  $('health').className = `card ${level}`
  render('health', element('span.sign', {'aria-hidden': 'true'}, {healthy: '✓', warn: '⚠', bad: '✕', unknown: '?'}[level]), element('div', null, element('p.big', null, title), details))
  document.title = `${title} · Unkai`
}

const paragraph = (...text) => element('p', null, text)

function renderVerdict(d, status) {
  const [level, title, ...lines] = summarizeHealth(d, status)
  renderHeadline(level, title, lines.filter(Boolean).map(line => paragraph(line)))
}

// ownName is the name of the node that serves the page. otherPages has the name and URL of the other nodes, by ID.
let ownName = 'This node', otherPages = new Map()

// rememberPages keeps the URL of a node that is down, because such a node reports no address.
function rememberPages(d, status) {
  ownName = nodeName(status.node)
  const others = d.nodes.filter(n => n.id !== status.node).sort((a, b) => b.alive - a.alive || byName(a, b))
  otherPages = new Map(others.map(n => [n.id, {name: nodeName(n.id), url: n.http ? pageURL(n) : otherPages.get(n.id)?.url}]))
}

// pageURL returns nothing if the node has no HTTP port that this browser could reach.
function pageURL(n) {
  const hostOf = address => address.replace(/:\d+$/, ''), isLoopback = host => /^(127\.|\[::1\]$|localhost$)/.test(host)
  const host = hostOf(n.http), port = n.http.slice(host.length)
  if (!port || isLoopback(host) && !(isLoopback(hostOf(n.peer)) && isLoopback(location.hostname))) return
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
