-- Each line is a script whose reply must equal that of Redis. KEYS is {'k'} and ARGV is {'5', 'b'}.

-- Conversions
return
return {1, 2.9, -2.9, 'a', true, false, {{}}, 1e100, nil, 3}
return {KEYS, ARGV, #KEYS, ...}
return {ok = 'fine'}
return {err = 'BAD thing'}
return {1, {err = 'BAD thing'}, {ok = 'a\r\nb'}, type}
return redis.status_reply('PONG')
return redis.error_reply('BAD thing')
return redis.error_reply('oops')
return {redis.call('echo', 1), redis.call('echo', 1.5), redis.call('echo', 2^53), redis.call('echo', 1798518000123)}
return {redis.call('get', KEYS[1]) == false, redis.call('ping').ok, redis.call('exists', 'k'), redis.call('mget', 'k')}
return redis.call('incrby', 'k', 'x')
return redis.pcall('incrby', 'k', 'x')
return {pcall(redis.call, 'incrby', 'k', 'x')}
return redis.call()
return redis.call('get', {})
return redis.call('get', nil)
return {redis.sha1hex(''), redis.replicate_commands(), redis.log(redis.LOG_DEBUG, 'x')}

-- Numbers and operators
return {tostring(1e15), tostring(1e14), tostring(0.1), tostring(1/3), tostring(1/0), tostring(-1e-5), 1798518000123 .. '', 1e6 .. ''}
return {tonumber(' 1e2 '), tonumber('0x1F'), tonumber('010'), tonumber('z', 36), tonumber('.5') * 2, 0xff}
return {not tonumber(''), not tonumber('1_0'), not tonumber('1a'), not tonumber(false), not tonumber(nil), not tonumber('0b1')}
return {ARGV[1] + 1, -ARGV[1], 7 % 3, -7 % 3, 7 % -3, 2^3^2, -2^2, 1 + 2 * 3 - 4 / 2, 1 .. 2 .. 'x'}
return {1 == '1', 'a' < 'b', 2 <= 2, 3 >= 4, 'a' ~= 'a', {} == {}, 0/0 == 0/0, 0/0 <= 0/0, nil == false}
return {nil or 1, false and 1, 0 and 2, '' or 3, not nil, true or error()}
return {math.floor(-1.5), math.ceil('1.2'), math.max(1, '3', 2), math.min(2, 1), math.abs(-2), math.fmod(-7, 3), math.pow(2, 5), math.sqrt(9), math.modf(3.7)}
return {math.random(1), math.random(4, 4), math.random() < 1, math.huge > 1e308}

-- Statements and functions
local a, b, c = 1, 2; a, b = b, a; return {a, b, c == nil}
local t, i = {}, 1; i, t[i] = i + 1, 20; return {i, t}
local x = 1; do local x = x + 1 end; local x = x + 10; return x
local s = 0; for i = 10, 1, -3 do s = s * 100 + i; i = 0 end; for i = 1, 0 do s = 0 end; return s
local i = 0; while true do i = i + 1; for j = 1, 5 do break end; if i == 1 then elseif i == 3 then break else end end; return i
local i = 0; repeat local done = i > 2; i = i + 1 until done; return i
for i = 1, 3 do for _, v in ipairs{7, 8} do while true do return {i, v} end end end
local t = {}; for i = 1, 2 do local x; t[i] = x == nil; x = 1 end; return t
local function fib(n) if n < 2 then return n end return fib(n - 1) + fib(n - 2) end return fib(15)
local function sum(n) if n == 0 then return 0 end return n + sum(n - 1) end return sum(900)
local f = 1; local f = function() return f end; return f()
local t = {}; for i = 1, 2 do t[i] = function() i = i + 10; return i end end; return {t[1](), t[1](), t[2]()}
local n = 0; local function f(d) return function() n = n + d end end; f(2)(); f(3)(); return n
local function f(a, ...) return select('#', ...), ... end return {f(), f(1, 2), (f(1, 2, 3)), f(1, 2, 3)}
return {(select(-1, 1, 2)), select(2, 'a', 'b', 'c')}
local o = {n = 1}; function o:add(d) self.n = self.n + d; return self end; function o.get() return o.n end; return o:add(2):add(3).get()

-- Tables
local t = {}; t[3] = 3; t[2] = 2; t[1] = 1; t[2000000] = 1; t[1.5] = 1; return {#t, t}
local t = {1, 2, 3}; t[3] = nil; t[#t + 1] = 4; return {t, #{1, nil, 3}, #{nil}, {[1] = 'a', 'b'}}
local t, s = {1, 2, a = 3, b = 4}, 0; for k, v in pairs(t) do s = s + v; t[k] = nil end; return {s, next(t) == nil}
local t = {'b'}; table.insert(t, 'c'); table.insert(t, 1, 'a'); return {table.concat(t, ','), table.remove(t, 1), table.remove(t), table.getn(t), t, table.remove({})}
local a, b = {3, 1, 2}, {'a', 'c', 'b'}; table.sort(a); table.sort(b, function(x, y) return x > y end); return {a, b}
return {rawget({5}, 1), rawequal('a', 'a'), unpack({1, 2, 3}, 2)}

-- Strings
local s = 'Hello'; return {s:sub(2), s:sub(-3, -2), s:sub(0, 99), s:sub(4, 2), s:upper(), s:lower(), s:reverse(), s:rep(2), s:rep(-1), s:len(), string.char(0, 255), s:byte(1, 2)}
return string.format('%d|%5d|%-5d|%05.1f|%s|%5s|%-5s|%.2s|%x|%g|%e|%c|%%|%.f|%i', 3.9, 4, 5, 2.55, 1, 'a', 'b', 'xyz', 255, 1234567, 1.5, 65, 1798518000123, '7')
return {{('a.b'):find('.', 1, true)}, {('abc'):find('b(c)')}, {('abc'):find('x')}, {('abc'):find('', 10)}, {('abab'):find('a', -2)}}
return {('12.5:300'):match('^([%d.]+):(%d+)$')}
return {(' a b '):match('^%s*(.-)%s*$'), ('a]-'):match('[]-]+'), ('ab1'):match('[^a-z]'), ('a$b'):match('a$b'), ('a,B'):match('%l%p%u'), ('x fG'):match('%S%W%x?%a'), ('ab'):match('()b()')}
local t = {}; for k, v in ('a=1,b=2'):gmatch('(%w+)=([^,]*)') do t[#t + 1] = v .. k end; for s in ('a,b'):gmatch('%a*') do t[#t + 1] = s end; return t
return {{('abc'):gsub('', '-')}, {('abc'):gsub('%w', '%0%1%%', 2)}, {('aab'):gsub('^a', '')}, {('ab'):gsub('.', {a = 1})}, {('ab'):gsub('.', string.upper)}, {('a b'):gsub('%a*', 'x')}}

-- JSON
return cjson.encode({1, 'a/"\n\1\255', true, cjson.null, {}, {a = 0.1}, {[2] = 1}})
local v = cjson.decode(' {"a":[1,2.5,null,"\\u00e9"],"b":{"c":true}} '); return {v.a, v.b.c, v.a[3] == cjson.null, type(v.a[3])}
return {(pcall(cjson.decode, '{"a":')), (pcall(cjson.decode, '1 2')), (pcall(cjson.decode, '[1}')), (pcall(cjson.decode, ''))}
return cjson.encode({[100] = 1})
return cjson.encode(type)

-- Errors
error('boom')
error({err = 'BAD thing'})
assert(false)
return {assert(1, 2)}
local x = 1; local ok, e = pcall(function(a) local y = a; error({y}) end, 7); return {x, ok, e, pcall(error, 'e', 0)}
return {pcall(pcall, math.max, 1, 2)}
return missing
return os.exit()
return io.open('f')
return require('f')
return dofile('f')
x = 1
function f() end
redis.call = nil
string.x = 1
local x; return x + 1
local x; return (function() return x.y end)()
return ARGV[3] .. 'a'
return ARGV[2] * 2
return ARGV[1] < 6
return {} >= {}
return #5
return redis.nothing()
return ('a'):nothing()
local t = {}; t[nil] = 1
local t = {}; t[0/0] = 1
for i = 1, 'x' do end
return math.floor()
return ipairs(nil)
return tonumber()
return table.concat({{}})
return string.find('a', '[a')
return string.find('a', '(a')
return string.format('%y', 1)
