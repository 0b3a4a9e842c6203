# Runs the operations of e2e/clients/libraries_test.go with Dalli, a Ruby client.
require 'logger'
require 'dalli'

Dalli.logger = Logger.new(File::NULL)
setting, prefix, *servers = ARGV
login = ENV['APP_PASSWORD'] ? { username: 'app', password: ENV['APP_PASSWORD'] } : {}
c = Dalli::Client.new(servers, socket_timeout: 60, failover: setting == 'failover', serializer: Marshal, **login)

def result_code(got, value)
  # The library returns bytes for values that another client stored.
  return '-' if got.nil?

  got.b == value.b ? '.' : 'X'
end

while (line = $stdin.gets)
  op, first, last = line.split
  results = (first.to_i...last.to_i).each_slice(op == 'get' ? 1 : 100).map do |numbers|
    values = numbers.to_h { |i| ["#{prefix}#{i}", "#{prefix}#{i} " * 50] }
    got = op == 'multi' ? c.get_multi(*values.keys) : nil
    values.map do |key, value|
      case op
      when 'set' then c.set(key, value, nil, raw: true) ? '.' : 'E'
      when 'get' then result_code(c.get(key), value)
      else result_code(got[key], value)
      end
    rescue Dalli::DalliError
      'E'
    end.join
  rescue Dalli::DalliError
    'E' * numbers.size
  end
  puts results.join
  $stdout.flush
end
