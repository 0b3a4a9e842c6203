# Usage: client.rb NAME HOST PORT. See e2e/redis/database_test.go.
require "redis"

CLIENT = Redis.new(host: ARGV[1], port: ARGV[2].to_i, db: 1)

def run(line)
  commands = line.split("; ").map(&:split)
  if commands.one?
    CLIENT.call(*commands[0])
  else
    CLIENT.multi { |transaction| commands.each { |command| transaction.call(*command) } }
  end
  "ok"
rescue Redis::BaseError => e
  "error #{e.message}"
end

$stdout.sync = true
$stdin.each_line(chomp: true) do |line|
  puts (line == "burst" ? ["set burst 1"] * 300 : [line]).map { |each| run(each) }.last
end
