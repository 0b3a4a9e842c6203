# Migrates sessions with the code in docs/reference/IMPORT.md, and prints the visit count at each stage.
require 'action_dispatch'
require 'active_support/cache'
require 'active_support/cache/mem_cache_store'

docs, unkai, old, target = ARGV
code = File.read(docs)[/```ruby\n(.*?)```/m, 1]

# request calls an application that counts visits in its session. /out ends the session.
def request(store, server, path, cookie = nil)
  handler = lambda do |env|
    session = ActionDispatch::Request.new(env).session
    if env['PATH_INFO'] == '/out'
      session.destroy
      next [200, {}, ['out']]
    end
    session['visits'] = session['visits'].to_i + 1
    [200, {}, [session['visits'].to_s]]
  end
  cache = ActiveSupport::Cache::MemCacheStore.new(server)
  app = ActionDispatch::Cookies.new(store.new(handler, key: '_app', cache: cache))
  _, head, body = app.call(Rack::MockRequest.env_for(path, 'HTTP_COOKIE' => cookie.to_s))
  [body.first, head['Set-Cookie'].to_s[/_app=[^;]+/] || cookie]
end

plain = ActionDispatch::Session::CacheStore
visits, cookie = request(plain, old, '/')
_, idle = request(plain, old, '/')
_, logged_out = request(plain, old, '/')
puts "old #{visits}"
eval(code.gsub('10.0.0.9:11211', old))
2.times { puts "moving #{request(MovingSessions, target, '/', cookie).first}" }
request(MovingSessions, target, '/out', logged_out)
system(unkai, 'import', 'memcached', old, '--keep-existing', '--yes', '--endpoint', target, out: File::NULL) || exit(1)
puts "moved #{request(plain, target, '/', cookie).first}"
puts "idle #{request(plain, target, '/', idle).first}"
puts "out #{request(plain, target, '/', logged_out).first}"
