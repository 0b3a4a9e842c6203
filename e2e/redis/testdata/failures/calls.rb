# Usage: calls.rb HOST REDIS_PORT MEMCACHED_PORT. See e2e/redis/library_failures_test.go.
require "active_support/all"
require "dalli"
require "rack/mock"
require "rack/attack"
require "rack/session/redis"

URL = "redis://#{ARGV[0]}:#{ARGV[1]}"
Dalli.logger = Logger.new(File::NULL)

def report(name)
  puts "#{name}: #{yield.present?}"
rescue StandardError => e
  puts "#{name}: error"
  warn "#{name}: #{e.inspect}"
end

def report_throttle(name, store)
  Rack::Attack.cache.store = store
  client = SecureRandom.hex
  Rack::Attack.throttle("api", limit: 1, period: 100.years) { client }
  app = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))
  report("Rack::Attack, #{name}, rejects the excess") { Array.new(2) { app.get("/").status }.last == 429 }
end

errors = []
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: URL, read_timeout: 60, error_handler: ->(exception:, **) { errors << exception })
report("Rails cache write") { cache.write("rails", "v") }
report("Rails cache read") { cache.read("rails") }
report("Rails cache read_multi") { cache.read_multi("rails", "absent") }
report("Rails cache error_handler") { errors.empty? or raise errors.first }
report_throttle("Rails cache", cache)
report_throttle("redis-rb", Redis.new(url: URL, timeout: 60))

sessions = Rack::Session::Redis.new(nil, redis_server: URL)
request = Rack::Request.new("rack.session" => Struct.new(:options).new({}))
id = Rack::Session::SessionId.new("rack")
report("redis-rack write") { sessions.write_session(request, id, { "user" => "joe" }, {}) }
report("redis-rack read") { sessions.find_session(request, id).last }

# With more than one allowed failure, get_multi retries until the fault ends.
dalli = -> { Dalli::Client.new("#{ARGV[0]}:#{ARGV[2]}", socket_timeout: 60, socket_max_failures: 1) }
report("Dalli set") { dalli.call.set("dalli", "v") }
report("Dalli get") { dalli.call.get("dalli") }
report("Dalli get_multi") { dalli.call.get_multi("dalli", "absent") }
