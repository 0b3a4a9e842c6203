# Tests Dalli 3, a Ruby client for the binary protocol, against the host and port in ARGV.
require 'logger'
require 'dalli'

Dalli.logger = Logger.new(File::NULL)
c = Dalli::Client.new(ARGV.join(':'), socket_timeout: 30, value_max_bytes: 2 << 20)

def want(what, got, expected)
  abort "#{what}: got #{got.inspect[0, 200]}, want #{expected.inspect[0, 200]}" unless got == expected
end

want 'flush', c.flush, [true]
want 'get of nothing', c.get('none'), nil
values = { 'text' => 'value', 'bytes' => (0..255).to_a.pack('C*'), 'large' => Random.bytes(1_000_000), 'empty' => '',
           'number' => 7, 'nested' => { a: [1, nil, 1.5] } }
values.each { |key, value| want "set #{key}", c.set(key, value).is_a?(Integer), true }
values.each { |key, value| want "get #{key}", c.get(key), value }
want 'get_multi', c.get_multi(*values.keys, 'none'), values

want 'set a key with a space', c.set("\u96f2 \u6d77", 'clouds').is_a?(Integer), true
want 'get it', c.get("\u96f2 \u6d77"), 'clouds'

c.multi { 300.times { |i| c.set("many#{i}", i.to_s) } }
want 'what was set quietly', c.get_multi(*(0...300).map { |i| "many#{i}" }).size, 300

want 'add', c.add('text', 'x'), false
c.replace('none', 'x')
want 'get what was not replaced', c.get('none'), nil
c.set('new', 'y', 0, raw: true)
want 'append', c.append('new', 'z'), true
want 'prepend', c.prepend('new', 'x'), true
want 'get', c.get('new', raw: true), 'xyz'
value, unique = c.get_cas('text')
want 'get_cas', value, 'value'
want 'set_cas', c.set_cas('text', 'mine', unique).is_a?(Integer), true
want 'late set_cas', c.set_cas('text', 'late', unique), false
want 'cas', c.cas('text') { |old| "#{old}!" }.is_a?(Integer), true
want 'get', c.get('text'), 'mine!'

want 'incr of nothing', c.incr('n'), nil
want 'incr with a default', c.incr('n', 5, 0, 10), 10
want 'incr', c.incr('n', 5), 15
want 'decr', c.decr('n', 20), 0
want 'incr beyond 32 bits', c.incr('n', 1 << 40), 1 << 40

want 'touch', c.touch('text', 1000), true
want 'touch nothing', c.touch('none', 1000), nil
want 'gat', c.gat('text', 1000), 'mine!'
want 'delete', c.delete('text'), true
want 'delete nothing', c.delete('text'), nil
want 'stats', c.stats.values.first.key?('curr_items'), true
want 'version', c.version.values.first.start_with?('1.6'), true
c.close
puts 'ok'
