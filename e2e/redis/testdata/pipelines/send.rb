# Usage: send.rb HOST PORT. See e2e/redis/conflicts_test.go.
require "redis"

%i[pipelined multi].product([0, 1, 2]) do |mode, failing|
  Redis.new(host: ARGV[0], port: ARGV[1].to_i).public_send(mode) do |batch|
    3.times { |i| i == failing ? batch.set("full:key", "x" * 100_000) : batch.incr("count:redis-rb:#{mode}:#{failing}:#{i}") }
  end
rescue Redis::BaseError => e
  puts e.message
end
