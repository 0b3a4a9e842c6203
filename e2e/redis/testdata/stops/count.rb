# Usage: count.rb HOST PORT KEY. It increments the key until "stop" exists, and prints the number of results.
require 'redis'

host, port, key = ARGV
client = Redis.new(host: host, port: port.to_i)
results = 0
stop = nil
until stop
  begin
    stop, *replies = client.pipelined do |pipeline|
      pipeline.get('stop')
      600.times { pipeline.incr(key) }
    end
    results += replies.size
  rescue Redis::BaseConnectionError
    sleep 0.05
  end
end
puts results
