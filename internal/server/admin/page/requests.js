// Requests to the node that served the page.

// An HTTPError is a refusal by the node. code is the status, and reason is the error code of the API.
class HTTPError extends Error { constructor(code, text, reason) { super(text); this.code = code; this.reason = reason } }
class NoResponseError extends Error {}

// loginError is the first 401 response. The page sends no request after it, because each one would
// make the browser prompt for a password again.
let loginError = null

// outage is the NoResponseError of the last request that has ended, or null if the node has responded to it.
let outage = null, lastResponseAt = 0
const pendingRequests = new Set(), staleAfter = 12000 // milliseconds

// permissionsDigest changes whenever the user's permissions do.
let permissionsDigest = null

const isHanging = () => [...pendingRequests].some(r => Date.now() - Math.max(r.sentAt, lastResponseAt) > staleAfter)

// A request stays pending while the browser prompts for a password, just as if the node hung. isNodeRunning tells the
// two apart with a request that cannot cause a prompt. A proxy may require a login even for that one.
const isNodeRunning = () => fetch(new URL('/healthz', location.origin), {cache: 'no-store', credentials: 'omit', signal: AbortSignal.timeout(2000)})
  .then(r => r.ok || r.status === 401, () => false)

// fetchFromNode throws a NoResponseError unless the response is the node's own, or asks for a login.
async function fetchFromNode(path) {
  const pending = {sentAt: Date.now()}, signal = AbortSignal.timeout(60000)
  pendingRequests.add(pending)
  // fetch rejects a URL that contains credentials, so resolve against the origin. The key routes require Unkai-Page.
  const r = await fetch(new URL(path, location.origin), {cache: 'no-store', headers: {'Unkai-Page': '1'}, signal}).catch(() => null)
  pendingRequests.delete(pending)
  if (!r && signal.aborted && await isNodeRunning()) return fetchFromNode(path) // The timeout includes the time in the prompt.
  // The node never sends HTML on these routes, and gives each error a code.
  const isFromProxy = r && r.status !== 401 && (r.headers.get('Content-Type')?.startsWith('text/html') || r.status >= 400 && !r.headers.has('Unkai-Error'))
  outage = !r ? new NoResponseError('The connection failed.') : isFromProxy ? new NoResponseError(`A proxy responded instead, with status ${r.status}.`) : null
  if (outage) throw outage
  lastResponseAt = Date.now()
  permissionsDigest = r.headers.get('Unkai-Page-Permissions') ?? permissionsDigest
  return r
}

// request sends a GET request. It throws an error unless the status is 200 or 300 (siblings).
async function request(path) {
  if (loginError) throw loginError
  const r = await fetchFromNode(path)
  if (r.ok || r.status === 300) return r
  const error = new HTTPError(r.status, (await r.text()).trim(), r.headers.get('Unkai-Error'))
  if (r.status === 401) loginError = error
  throw error
}
const fetchJSON = async path => (await request(path)).json()

// feeds holds the last result of each polled route: {data or error, fetchedAt, version}.
const feeds = new Map(), retryInterval = 10000 // milliseconds

// poll returns the result of a route. It fetches the route if the result is older than maxAge
// milliseconds or if version has changed. It repeats a denied request only once per retryInterval.
async function poll(path, maxAge, version) {
  const old = feeds.get(path), age = Date.now() - old?.fetchedAt
  const isCurrent = old?.error?.code === 403 ? age < retryInterval : old?.data && old.version === version && age < maxAge
  if (isCurrent && !loginError && !outage) return old
  const feed = await fetchJSON(path).then(data => ({data}), error => ({error}))
  feeds.set(path, Object.assign(feed, {fetchedAt: Date.now(), version}))
  return feed
}

// slowInterval is the maximum age of a report that all nodes contribute to.
const slowInterval = () => Math.max(10000, 100 * nodeNames.size)

function errorPanel(error, permission) {
  if (error.code === 401) return element('p.thin', null, 'Authentication required. Reload the page to log in.')
  if (error.code === 403 && permission) return element('p.quiet', null, `This section requires the ${permission} permission.`)
  return element('p.thin', null, error instanceof NoResponseError && 'No response. ', userLines(error.message))
}

const renderFeed = (id, feed, panel, permission = 'monitor') => render(id, feed.error ? errorPanel(feed.error, permission) : panel(feed.data))
