# Usage: libraries.rb HOST PORT USE...
require "active_support/all"
require "rack/mock"
require "rack/attack"
require "rack/session/redis"

URL = "redis://#{ARGV[0]}:#{ARGV[1]}"
CACHE = ActiveSupport::Cache.lookup_store(
  :redis_cache_store,
  url: "#{URL}/1",
  read_timeout: 30,
  error_handler: ->(exception:, **) { raise exception }
)

def check(got, want)
  raise "got #{got.inspect}, want #{want.inspect}" unless got == want
end

def sessions
  count_visits = lambda do |env|
    session = env["rack.session"]
    [200, {}, [(session["visits"] = session["visits"].to_i + 1).to_s]]
  end
  app = Rack::MockRequest.new(Rack::Session::Redis.new(count_visits, redis_server: "#{URL}/2", expire_after: 600))
  cookie = app.get("/")["Set-Cookie"]
  check app.get("/", "HTTP_COOKIE" => cookie).body, "2"
  check app.get("/").body, "1"
end

def limiters
  [CACHE, Redis.new(url: URL)].each do |store|
    Rack::Attack.cache.store = store
    # Periods start at multiples of their length, so a long one cannot end during the test.
    Rack::Attack.throttle("api", limit: 2, period: 100.years) { "joe" }
    app = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))
    check Array.new(3) { app.get("/").status }, [200, 200, 429]
  end
end

def caches
  check CACHE.fetch("a", expires_in: 600) { [1] }, [1]
  check CACHE.write("a", 2, unless_exist: true), false
  check CACHE.read("a"), [1]
  check [CACHE.increment("n", 5, expires_in: 600), CACHE.decrement("n")], [5, 4]
  values = { "page/1" => { a: 1 }, "page/#{'x' * 300}" => "v" }
  CACHE.write_multi(values)
  check CACHE.read_multi(*values.keys, "absent"), values
  CACHE.delete_matched("page/*")
  check CACHE.read_multi(*values.keys), {}
  CACHE.clear
  check CACHE.exist?("a"), false
end

ARGV.drop(2).each { |use| send(use) }
puts "ok"
