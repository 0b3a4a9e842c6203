// Navigation and the refresh loop. The page polls only the routes of the visible view.
const refreshInterval = 2000 // milliseconds
const views = new Map([['overview', refreshOverview], ['keys', refreshIndexHints], ['configuration', refreshConfiguration], ['slow', refreshSlowLog], ['events', refreshEvents]])
const currentView = () => [...views.keys()].find(name => location.hash.split('?')[0] === `#${name}`) || 'overview'

// overviewState is loading, rendered or unavailable. A rendered overview stays while the node does not respond.
let overviewState = 'loading'
function showOverview(state = overviewState) {
  overviewState = state
  $('overview-view').hidden = currentView() !== 'overview' || state !== 'rendered'
  $('no-overview').hidden = currentView() !== 'overview' || state !== 'unavailable'
}

function renderFailure(error) {
  const isOutage = error instanceof NoResponseError
  if (!isOutage || overviewState === 'loading') showOverview('unavailable')
  if (isOutage) renderNoResponse()
  else renderRefusal(error)
}

// lastOutcome is how the last request for the nodes ended. A change can end the errors of the key browser.
let lastOutcome = null
// lastEpoch is that of the last topology. A change can move the located key.
let lastEpoch = null

async function refreshView(view) {
  const maxAge = view === 'overview' ? 0 : slowInterval()
  const nodes = await poll('/v1/nodes', maxAge, view) // Sent alone, so the browser prompts for credentials only once.
  const outcome = nodes.error ? nodes.error.code || 'no response' : 'ok'
  if (currentView() === 'keys') refreshKeys(outcome !== lastOutcome)
  lastOutcome = outcome
  const status = nodes.error ? nodes : await poll('/v1/status', maxAge), d = status.error ? null : nodes.data
  if (d) {
    updateNodeNames(d.nodes)
    rememberPages(d, status.data)
    if (d.epoch !== lastEpoch) showLocation()
    lastEpoch = d.epoch
  }
  if (d || view !== 'overview') await views.get(view)(d, status.data)
  const error = loginError || outage || status.error
  if (error) return renderFailure(error)
  renderVerdict(d)
  const keys = estimateUsage(d)
  render('size', [pluralize(d.survival.nodes, 'node'), keys && `${keys.qualifier}${pluralize(keys.count, 'key')}${d.hash_tags ? ' (each hash tag counts as one)' : ''}`, `${pluralize(d.quorum.n, 'replica')} of each key`].filter(Boolean).join(' · '))
  render('seen', `reported by ${ownName}, ${new Date(nodes.fetchedAt).toLocaleTimeString()}`)
  showOverview(view === 'overview' ? 'rendered' : overviewState === 'rendered' ? 'rendered' : 'loading')
  $('find').hidden = false
  document.body.className = ''
}

let timer, refreshing = false
async function refresh() {
  if (refreshing) return
  clearTimeout(timer)
  refreshing = true
  const startedAt = Date.now(), view = currentView(), earlierLoginError = loginError
  await refreshView(view).catch(renderFailure)
  refreshing = false
  // After a failed login, one more refresh replaces all data with that error.
  if (view !== currentView() || loginError !== earlierLoginError) return refresh()
  // Each refresh contacts all nodes, so spend at most a fifth of the time refreshing.
  if (!document.hidden && !loginError) timer = setTimeout(refresh, Math.min(staleAfter / 2, Math.max(refreshInterval, 4 * (Date.now() - startedAt))))
}

function navigate() {
  const view = currentView()
  for (const name of views.keys()) $(`${name}-view`).hidden = name !== view
  showOverview()
  for (const a of document.querySelectorAll('nav a')) a.hash === `#${view}` ? a.setAttribute('aria-current', 'page') : a.removeAttribute('aria-current')
  if (view !== 'keys') listing = null
  else if (lastOutcome) showKeys() // Before the first response, the browser may lack the credentials.
  refresh()
}

// describeLocation needs the read permission to know whether the key exists.
async function describeLocation(key) {
  const where = await fetchJSON(`/v1/locate?key=${encodeURIComponent(key)}`), names = ids => ids.map(id => nodeName(id)).join(', ')
  const exists = await requestKey(encodeUTF8(key)).then(r => r.body.cancel().then(() => true), error => error.reason === 'key_not_found' ? false : null)
  const link = element('a.name', {href: keysLink({prefix: key, key: encodeUTF8(key)})}, userText(key))
  const start = exists === null ? ['If ', link, ' exists, it is'] : exists ? [link, ' is'] : [link, ' does not exist. It would be']
  return [start, ` stored on ${names(where.replicas)}.`, where.joining && ` Its bucket is migrating to ${names(where.joining)}.`, ' ', quiet(`As of ${new Date().toLocaleTimeString()}.`)]
}

let locatedKey = '', locationGeneration = 0
async function showLocation() {
  const generation = ++locationGeneration
  const text = locatedKey && await describeLocation(locatedKey).catch(error => userLines(error.message))
  if (generation === locationGeneration) render('found', text)
}

async function explainHang() {
  if (document.hidden || !isHanging()) return
  const isRunning = await isNodeRunning()
  if (!isHanging()) return
  if (isRunning) renderPendingLogin()
  else renderFailure(new NoResponseError())
}

$('node-filter').addEventListener('change', refresh)
$('find').addEventListener('submit', event => {
  event.preventDefault()
  locatedKey = $('key').value
  showLocation()
})
document.addEventListener('keydown', event => {
  if (event.key !== '/' || event.target instanceof HTMLInputElement || event.ctrlKey || event.metaKey || event.altKey) return
  event.preventDefault()
  $('key').focus()
})
document.addEventListener('visibilitychange', () => {
  if (document.hidden) return clearTimeout(timer)
  if (outage) renderNoResponse()
  else if (lastResponseAt && !loginError && Date.now() - lastResponseAt > staleAfter) renderOutdated()
  refresh()
})
addEventListener('hashchange', navigate)
setInterval(explainHang, 1000)
navigate()
