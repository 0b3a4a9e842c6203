// Requests to the node that served the page.
class HTTPError extends Error { constructor(code, text) { super(text); this.code = code } }

// loginError is the first 401 response. The page sends no request after it, because each one would
// make the browser prompt for a password again.
let loginError = null

// request sends a GET request. It throws an HTTPError unless the status is 200 or 300 (siblings).
async function request(path) {
  if (loginError) throw loginError
  // fetch rejects a URL that contains credentials, so resolve against the origin. The timeout
  // includes the time that the user spends in the login dialog. The key routes require Unkai-Page.
  const r = await fetch(new URL(path, location.origin), {cache: 'no-store', headers: {'Unkai-Page': '1'}, signal: AbortSignal.timeout(60000)})
  if (r.ok || r.status === 300) return r
  const error = new HTTPError(r.status, (await r.text()).trim())
  if (r.status === 401) loginError = error
  throw error
}
const fetchJSON = async path => (await request(path)).json()

// feeds holds the last result of each polled route: {data or error, fetchedAt, version}.
const feeds = new Map()

// poll returns the result of a route. It fetches the route if the result is older than maxAge
// milliseconds or if version has changed. It never repeats a request that was denied.
async function poll(path, maxAge, version) {
  const old = feeds.get(path)
  if (old && (old.error?.code === 403 || old.data && old.version === version && Date.now() - old.fetchedAt < maxAge)) return old
  const feed = await fetchJSON(path).then(data => ({data}), error => ({error}))
  feeds.set(path, Object.assign(feed, {fetchedAt: Date.now(), version}))
  return feed
}

// slowInterval is the maximum age of a report that all nodes contribute to.
const slowInterval = () => Math.max(10000, 100 * nodeNames.size)

function errorPanel(error, permission) {
  if (error.code === 401) return element('p.thin', null, 'Authentication required. Reload the page to log in.')
  if (error.code === 403 && permission) return element('p.quiet', null, `This section requires the ${permission} permission.`)
  return element('p.thin', null, error instanceof HTTPError ? '' : 'No response: ', userText(error.message))
}

const renderFeed = (id, feed, panel, permission = 'monitor') => render(id, feed.error ? errorPanel(feed.error, permission) : panel(feed.data))
