// Navigation and the refresh loop. The page polls only the routes of the visible view.
const refreshInterval = 2000, staleAfter = 12000 // milliseconds
const views = new Map([['overview', refreshOverview], ['keys', refreshIndexHints], ['configuration', refreshConfiguration], ['slow', refreshSlowLog], ['events', refreshEvents]])
const currentView = () => [...views.keys()].find(name => location.hash.split('?')[0] === `#${name}`) || 'overview'

function renderHeadline(level, title, ...text) {
  $('health').className = `card ${level}`
  render('health', element('span.sign', {'aria-hidden': 'true'}, {healthy: '✓', warn: '⚠', bad: '✕'}[level]), element('div', null, element('p.big', null, title), text.filter(Boolean).map(t => element('p', null, t))))
  document.title = `${title} · Unkai`
}

// markStale dims the data from the last successful refresh.
function markStale() {
  document.body.className = 'old'
  document.title = 'No response · Unkai'
  render('seen', `no response for ${formatDuration(Math.round((Date.now() - lastRefresh) / 1000))}`)
}

// renderFailure explains why the state of the cluster is unknown.
function renderFailure(error) {
  if (lastRefresh && !(error instanceof HTTPError)) return markStale()
  $('overview-view').hidden = true
  $('find').hidden = error.code === 401 || error.code === 403
  document.body.className = ''
  lastRefresh = 0
  render('seen')
  if (error.code === 401) renderHeadline('warn', 'Authentication required', 'Reload the page to enter a username and password.')
  else if (error.code === 403) renderHeadline('warn', 'Cluster status is hidden', 'It requires the monitor permission. The Keys tab shows the keys that you may read. Open a private window to log in as another user.')
  else renderHeadline('warn', error instanceof HTTPError ? 'This node is not ready' : 'No response', error.message)
}

async function refreshView(view) {
  const maxAge = view === 'overview' ? 0 : slowInterval()
  const nodes = await poll('/v1/nodes', maxAge, view) // Sent alone, so the browser prompts for credentials only once.
  showPendingKeys()
  const status = nodes.error ? nodes : await poll('/v1/status', maxAge), d = nodes.data
  if (status.error) {
    renderFailure(loginError || status.error)
    if (view !== 'overview') await views.get(view)()
    return
  }
  updateNodeNames(d.nodes)
  await views.get(view)(d, status.data)
  renderHeadline(...summarizeHealth(d, status.data))
  render('size', `${pluralize(d.survival.nodes, 'node')} · ${pluralize(d.quorum.n, 'replica')} of each key`)
  render('seen', `reported by ${nodeName(status.data.node)}, ${new Date(nodes.fetchedAt).toLocaleTimeString()}`)
  $('overview-view').hidden = currentView() !== 'overview'
  document.body.className = ''
  lastRefresh = Date.now()
}

let lastRefresh = 0, timer, refreshing = false
async function refresh() {
  if (refreshing) return
  clearTimeout(timer)
  refreshing = true
  const startedAt = Date.now(), view = currentView()
  await refreshView(view).catch(renderFailure)
  refreshing = false
  if (view !== currentView()) return refresh()
  if (loginError) return renderFailure(loginError)
  // Each refresh contacts all nodes, so spend at most a fifth of the time refreshing.
  if (!document.hidden) timer = setTimeout(refresh, Math.min(staleAfter / 2, Math.max(refreshInterval, 4 * (Date.now() - startedAt))))
}

// The key browser waits for the page's first response, so that the browser has the credentials.
let keysPending = false
function showPendingKeys() {
  if (!keysPending || !feeds.size) return
  keysPending = false
  if (currentView() === 'keys') showKeys()
}

function navigate() {
  const view = currentView()
  for (const name of views.keys()) $(`${name}-view`).hidden = name !== view || name === 'overview' // The overview appears once it is up to date.
  for (const a of document.querySelectorAll('nav a')) a.hash === `#${view}` ? a.setAttribute('aria-current', 'page') : a.removeAttribute('aria-current')
  if (view !== 'keys') listing = null
  keysPending = true
  showPendingKeys()
  refresh()
}

$('node-filter').addEventListener('change', refresh)
$('find').addEventListener('submit', async event => {
  event.preventDefault()
  const key = $('key').value
  if (!key) return render('found')
  try {
    const where = await fetchJSON(`/v1/locate?key=${encodeURIComponent(key)}`)
    render('found', element('a.name', {href: keysLink({prefix: key, key: encodeUTF8(key)})}, userText(key)), ` is stored on ${where.replicas.map(id => nodeName(id)).join(', ')}${where.joining ? `, and is migrating to ${where.joining.map(id => nodeName(id)).join(', ')}` : ''}.`)
  } catch (e) {
    render('found', userText(e.message))
  }
})
document.addEventListener('keydown', event => {
  if (event.key !== '/' || event.target instanceof HTMLInputElement || event.ctrlKey || event.metaKey || event.altKey) return
  event.preventDefault()
  $('key').focus()
})
document.addEventListener('visibilitychange', () => {
  if (document.hidden) return clearTimeout(timer)
  if (lastRefresh) lastRefresh = Date.now() // No refresh ran while the page was hidden.
  refresh()
})
addEventListener('hashchange', navigate)
setInterval(() => lastRefresh && !document.hidden && Date.now() - lastRefresh > staleAfter && markStale(), 1000)
navigate()
