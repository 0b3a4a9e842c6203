# Brings sessions over as docs/MIGRATION.md says, with its own code, and prints what is seen on the way.
require 'action_dispatch'
require 'active_support/cache'
require 'active_support/cache/mem_cache_store'

docs, unkai, old, now = ARGV
code = File.read(docs)[/```ruby\n(.*?)```/m, 1]

# request has an application answer: it counts visits, and /out ends the session.
def request(store, server, path, cookie = nil)
  seen = lambda do |env|
    session = ActionDispatch::Request.new(env).session
    if env['PATH_INFO'] == '/out'
      session.destroy
      next [200, {}, ['out']]
    end
    session['visits'] = session['visits'].to_i + 1
    [200, {}, [session['visits'].to_s]]
  end
  cache = ActiveSupport::Cache::MemCacheStore.new(server)
  app = ActionDispatch::Cookies.new(store.new(seen, key: '_app', cache: cache))
  _, head, body = app.call(Rack::MockRequest.env_for(path, 'HTTP_COOKIE' => cookie.to_s))
  [body.first, head['Set-Cookie'].to_s[/_app=[^;]+/] || cookie]
end

plain = ActionDispatch::Session::CacheStore
visits, cookie = request(plain, old, '/')
_, idle = request(plain, old, '/')
_, leaves = request(plain, old, '/')
puts "old #{visits}"
eval(code.gsub('10.0.0.9:11211', old))
2.times { puts "moving #{request(MovingSessions, now, '/', cookie).first}" }
request(MovingSessions, now, '/out', leaves)
system(unkai, 'import', 'memcached', old, '--endpoint', now, out: File::NULL) || exit(1)
puts "moved #{request(plain, now, '/', cookie).first}"
puts "idle #{request(plain, now, '/', idle).first}"
puts "out #{request(plain, now, '/', leaves).first}"
