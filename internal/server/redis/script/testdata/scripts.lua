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
return {(pcall(cjson.decode, [["\ud800"]])), (pcall(cjson.decode, [["\udc00\ud800"]])), (pcall(cjson.decode, [[{"\uD83D\u0041":1}]])), (pcall(cjson.decode, [["\ud83d-\ude00"]]))}
return {cjson.decode([["\ud83d\uDE00"]]), cjson.decode([["\\ud800"]]), cjson.decode([["\ufffd"]]), (pcall(cjson.decode, [["\ud8]])), (pcall(cjson.decode, [["\]]))}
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

-- Metatables
local base = {a = 1} local t = setmetatable({}, {__index = setmetatable(base, {__index = function(_, k) return k .. '!' end})}) return {t.a, t.b, rawget(t, 'a') == nil, ('ab'):gsub('.', t)}
local log = {} local t = setmetatable({x = 0}, {__newindex = function(t, k, v) rawset(t, k, v * 2) end}) t.x, t.y = 1, 2 setmetatable({}, {__newindex = log})[1] = 7 return {t.x, t.y, log}
local mt = {} for _, e in ipairs{'add', 'sub', 'mul', 'div', 'mod', 'pow', 'unm', 'concat'} do mt['__' .. e] = function(a, b) return e .. type(a) .. type(b) end end local t = setmetatable({}, mt) return {t + 1, 1 - t, t * t, 'x' / t, t % 1, t ^ 1, -t, 'a' .. t .. 1 .. 2, 1 .. t}
local mt = {__eq = function() return 1 end, __lt = function(a, b) return a[1] < b[1] end} local a, b = setmetatable({1}, mt), setmetatable({2}, mt) local l = {b, a} table.sort(l) return {a == b, a ~= b, a == {}, rawequal(a, b), a < b, a <= b, a >= b, l}
local t = setmetatable({}, {__le = function() return false end, __len = error}) return {t <= t, #t}
local t = setmetatable({5}, {__call = function(self, a, b) return self[1], a, b end, __tostring = function() return 'T' end}) return {tostring(t), {pcall(t, 1)}, t(1, 2)}
return {getmetatable('').__index == string, getmetatable({}) == nil, getmetatable(1) == nil, getmetatable(setmetatable({}, {__metatable = 'no'}))}
setmetatable(setmetatable({}, {__metatable = 1}), {})
setmetatable({}, 1)
setmetatable(math, {})
getmetatable('').__index = nil
local t = {} setmetatable(t, {__index = t}) return t.x
local t = {} setmetatable(t, {__newindex = t}) t.x = 1

-- Globals, loading and coroutines
return {_G.KEYS, _G._G.math == math, rawget(_G, 'x') == nil, collectgarbage(), type(collectgarbage('count')), type(gcinfo())}
return _G.x
_G.x = 1
return {{xpcall(function() return 1, 2 end, type)}, {xpcall(function() error({}) end, type)}, xpcall(function() redis.call('incrby', 'k', 'x') end, function(e) return e.err end)}
local parts = {'return ', 4, '2'} return {load(function() return table.remove(parts, 1) end)(), loadstring('x x') == nil, loadstring('return KEYS[1], ...')(7)}
local co = coroutine.create(function(a) local b, c = coroutine.yield(a + 1) return b, c end) return {{coroutine.resume(co, 1)}, coroutine.status(co), {coroutine.resume(co, 3, 4)}, coroutine.status(co), type(co), coroutine.resume(co)}
local out = {} for v in coroutine.wrap(function() for i = 1, 3 do coroutine.yield(redis.call('echo', i)) end end) do out[#out + 1] = v end return out
return {coroutine.running() == nil, coroutine.wrap(function() local me = coroutine.running() return coroutine.wrap(function() return coroutine.status(me) end)(), coroutine.resume(me) end)()}
return {coroutine.resume(coroutine.create(function() error('x') end))}
coroutine.wrap(function() error('x') end)()
coroutine.yield()

-- Less common functions
return {table.maxn({}), table.maxn({1, [7.5] = 1, x = 9}), table.foreach({a = 1}, function(k, v) return k .. v end), table.foreachi({4, 5}, function(i, v) if i == 2 then return v end end)}
table.setn({}, 1)
local out = {} for f in ('acos asin atan atan2 cos cosh deg frexp ldexp rad sin sinh tan tanh'):gfind('%w+') do out[#out + 1] = ('%.10f'):format(math[f](0.3, 2)) end return {out, math.frexp(40)}
return {('f(a(b)c) (d'):match('%b()'), ('"a" "b"'):match('%b""'), not ('(('):find('%b()'), ('x=aa bb'):match('(%a)%1 (%a)%2$'), ('THE (quick) fox'):gsub('%f[%a]%a+%f[%A]', '<%0>')}
return ('a'):find('%b(')
return ('a'):find('%fa')
return ('a'):find('(a%1)')
return {('%q'):format('a"\\\n\r\0\200'):byte(1, -1)}
return {redis.REPL_ALL, redis.breakpoint(), redis.set_repl(redis.REPL_ALL)}

-- bit, struct and cmsgpack
return {bit.tobit(2^32 + 5), bit.tobit(2^31), bit.tobit(2.5), bit.tobit(-1.5), bit.bnot(0), bit.band(7, '6', 12), bit.bor(1, 2, 8), bit.bxor(5, 1), bit.bswap(0x12345678)}
return {bit.lshift(1, 31), bit.lshift(1, 33), bit.rshift(-1, 4), bit.arshift(-256, 4), bit.rol(0x80000001, 1), bit.ror(1, 1), bit.tohex(-1), bit.tohex(0xabc, -2), bit.tohex(1, 99), bit.tohex(1, 0)}
bit.band()
return {struct.pack('>bH<i3xlI9fd', -1, 258, -2, 2^40, 2^63, 1.5, 0.1):byte(1, -1)}
return {struct.size('!bd !2bi c3'), struct.pack('!4bi c2c0s', 1, 2, 'abc', 'de', 'f'):byte(1, -1)}
return {struct.unpack('>bH<i3xlfd Bc0s', 'z' .. struct.pack('>bH<i3xlfd Bc0s', -1, 258, -2, 2^40, 3, 4, 2, 'ab', 'c'), 2)}
struct.unpack('i', 'abc')
struct.unpack('s', 'abc')
struct.unpack('c0', 'abc')
struct.unpack('b', 'a', 0)
struct.pack('c4', 'abc')
struct.pack('i33', 1)
struct.size('!3')
struct.size('s')
struct.pack('z')
struct.size('c99999999999')
return {cmsgpack.pack(0, 127, 128, 256, 65536, 2^32, -1, -32, -33, -129, -32769, -2^31 - 1, 1.5, 0.1, 1/0, 2^63, true, false, nil, type, {}, {1, {a = 2}}, {[2] = 1}):byte(1, -1)}
local out = {} for _, n in ipairs{15, 16, 31, 32, 256, 7000} do local s = ('a'):rep(n) local p = cmsgpack.pack(s, s:rep(10), {s:byte(1, -1)}) local a, b, c = cmsgpack.unpack(p) out[#out + 1] = {redis.sha1hex(p), #a, #b, #c} end return out
local t = {} for i = 1, 20 do t['k' .. i] = i end return {cmsgpack.unpack(cmsgpack.pack(t)).k20, cmsgpack.unpack(cmsgpack.pack(-5, -200, 2^40, -2^40, 2.5, true, {1, {2}}))}
local t = {} t[1] = t return #cmsgpack.pack(t)
local p = cmsgpack.pack(1, 'ab', 3) return {{cmsgpack.unpack_one(p)}, {cmsgpack.unpack_one(p, 4)}, {cmsgpack.unpack_limit(p, 2)}}
cmsgpack.pack()
cmsgpack.unpack('\221\127\255\255\255')
cmsgpack.unpack('\193')
cmsgpack.unpack_one('a', 5)

-- Names and syntax that later versions of Lua treat differently
local t = {goto = 1}; t.goto = t.goto + 1; return {t.goto, t['goto'], (next(t))}
local goto = 3; local function f(goto) return goto end; return f(goto)
local t = {}; function t:goto() return 1 end; local u = {}; function u.goto() return 2 end; return {t:goto(), t['goto'](), u['goto'](), 'goto', "goto_", [[goto]]}
local goto_ = 1; local t = {goto = 2, goto_ = 3}; return {goto_, t.goto, t['goto_'], t['got' .. 'o']}
return goto
local t = {}; return t.goto.x
local function f(...) return {arg.n, arg[1], arg[2]} end; return f('a', 'b')
local function f(a, ...) return function() return #arg + arg.n end end; return f(1, 2, 3)()
local arg = 5; local function f(...) return type(arg), ... end; return {f(1)}
local function f(...) return arg.n, unpack(arg, 1, arg.n) end; return {f(1, nil, nil)}
local function f(...) arg = 4; return arg end; return f()
local function f(arg, ...) return type(arg) end; return f(1)
return arg
return {0x1p4, 0XA, 0xe+1, 1e+2, 1E2, .5e1, 5., 007, 09.5, 3 .. 4, 1 .. .5}
return {-2^2, 2^-1 * 4, 2^3^2, - -2, #'ab' .. 'c', not 1 == 2, 1 .. 2 == '12', -'2', 7 % -3, -7 % 3}
return '\65\0651\q\255' .. [==[]]]=]]==] .. [=[a]==]=]

-- Patterns
return {string.find('f(x)', ')')}
return {string.find('a]b', ']')}
return {string.find('f(x)', 'x)')}
return {('a\0b'):find('\0b')}
return {('a\0b'):find('\0.')}
return {('a\0b'):find('.\0c')}
return {('a\0b'):match('a\0c')}
return {('a\0b'):gsub('\0', '-')}
return {('abc'):gsub('b', '%')}
return {('abc'):gsub('', '-')}
return {('abc'):find('', 10)}
return {('a)'):match(')')}
return {('a^b'):gmatch('^b')()}
return {('abc'):gsub('%w', '%2')}
return {('abc'):gsub('()', '%1')}
return {('a.b'):gsub('%.', {['.'] = 1.5})}
return {string.gsub('abc', 'x', true)}
return {('a-z'):find('[a%-z]+'), ('-'):find('[a-]'), (']'):find('[]]'), ('b'):find('[%a-z]'), ('g'):find('%g')}

-- Conversions
return {tonumber('0XFF', 16), tonumber(' +ff ', 16), tonumber('0xff', 36), tonumber(11, 2), tonumber('Zz', 36), type(tonumber('0x', 16))}
return {tostring(tonumber('-1', 2)), tostring(tonumber('fffffffffffffffff', 16)), tostring(tonumber('-0x1', 16)), type(tonumber('', 8)), type(tonumber('8', 8)), type(tonumber('1_0', 16)), type(tonumber('+-1', 16))}
return {tostring(tonumber('1\0x')), tostring(tonumber('1\0x', 16)), tostring(tonumber('+nan')), tostring(tonumber('-nan')), tostring(tonumber('-Infinity')), tostring(tonumber('0x.8')), tostring(tonumber('-0x10')), tostring(tonumber('1e')), tostring(tonumber('0b1'))}
return {tostring(0/0 == 0/0), tostring(1e15), tostring(1e14), tostring(2^53), tostring(1e100), tostring(0.1), tostring(-1/0), tostring(1e-5)}
return {select('#x', 1, 2), select(-1, 1, 2), select('2', 'a', 'b')}
local out = {}; for _, f in ipairs{'%+x', '% X', '%+u', '%+o', '%#x', '%#X', '%#o', '%#08x', '%#.4x', '%-#8x', '%.0d', '%+.0d', '% .0d', '%#.0o', '%5.0x', '%08.3d', '%+05d', '%-05d', '% d', '%+ d', '%#d', '%5i', '%#5.3o'} do for _, n in ipairs{0, 255, -255, 2.9} do out[#out + 1] = f:format(n) end end; return out
local out = {}; for _, f in ipairs{'%g', '%#g', '%.0g', '%#.0f', '%#.0e', '%+G', '% E', '%010.2f', '%-10.1e', '%+f', '%.f', '%#.3g', '%.20g', '%010g'} do for _, n in ipairs{0, 0.5, 2.5, 100000, 1e6, 1e-5, -123456789, 1/0, -1/0, 0.0001} do out[#out + 1] = f:format(n) end end; return out
return {('%x'):format(2^63), ('%u'):format(2^63 + 2^62), ('%d'):format(2^63), ('%d'):format('10'), ('%s'):format(1e15)}
return {('%s|'):format('a\0b'), ('%5s|'):format('a\0b'), ('%s|'):format(('a\0'):rep(50)), ('%5s|'):format(('a'):rep(100)), ('%c|'):format(0), ('%3c|'):format(0), ('%-3c|'):format(0), ('%05s'):format('a'), ('%.0s|'):format('a'), ('%c'):format(321)}
return ('%5%'):format(1)
return ('%y'):format(1)
return string.format('%y')
return ('%'):format(1)
return ('%100d'):format(1)
return ('%------d'):format(1)
return {('x'):rep(-1), ('abc'):sub(-10, 10), ('abc'):sub(1.9, 2.9), ('abc'):byte(-10), ('abc'):byte(0, 1), ('abc'):byte(10)}
return {table.concat({1, 2.5, 'a'}, 0), table.maxn({[1.5] = 1}), table.getn({1, 2}), tostring(table.remove({})), tostring(table.remove({1}, 3))}

-- Mathematics
local out = {}; for i = -300, 300 do if math.log10(tonumber('1e' .. i)) ~= i then out[#out + 1] = i end end; return out
local out = {}; for i = -22, 22 do out[#out + 1] = ('%.17g'):format(10^i) end; return out
local out = {}; for i = 1, 200 do out[i] = ('%.17g %.17g %.17g %.17g'):format(math.log(i * 1.37), math.exp(i / 7 - 9), 1.1^i, math.pow(i^3, 1/3)) end; return out
local out = {}; for i = 1, 60 do out[i] = math.floor(math.log(2^i) / math.log(2)) + 100 * math.floor(math.log(10^i) / math.log(10)) end; return out
local out = {}; for _, n in ipairs{0^0, 0^-1, (-2)^3, (-2)^-2, 2^1024, 2^-1074, 2^-1080, 1^(1/0), 0.5^(1/0), math.exp(710), math.exp(-746), math.exp(709.7), math.log(0), math.log(1), math.log(5e-324), math.log10(1/0), 1.0000001^1e9, 1e300^1e300} do out[#out + 1] = ('%.17g'):format(n) end; return out
return {tostring(select(2, math.modf(1/0))), tostring(select(2, math.modf(-3))), tostring(math.fmod(-6, 3)), tostring(math.ceil(-0.5)), tostring(math.fmod(5, 1/0)), tostring(math.ldexp(1, 2000))}
math.randomseed(42); return {math.random(1000), math.random(5, 1000), tostring(math.random())}
math.randomseed(-7.5); return {math.random(1000), math.random(1000)}
return {bit.tohex(-1, -4), bit.tobit(2^32 + 1), bit.band(1.5, 3), bit.band(2.5, 3), bit.lshift(1, 33), bit.tobit('0x10')}
-- The evaluator's fast paths
local a = 1; local function get() return a end; local b = a + 1; a = a + b; return {a, b, get()}
local s = 0; for i = 1, 3 do s = s + i; local f = function() s = s * 2 end; f() end; return s
local function f(a, b) local c; local d = c; return {a or 0, b or 0, c or 0, d or 0} end; return {f(1), f(1, 2, 3, 4, 5)}
local function f(a, b, ...) a = 7; local g = function() return b end; return {a, g() or 0, select('#', ...), ...} end; return {f(1), f(1, 2, 3, 4)}
local t = {}; for i = 1, 100 do t['k' .. i] = i; t[i + 0.5] = i; t[-i] = i end; t[0] = 1; t[true] = 2; t[false] = 3; t[t] = 4; local z = 0; return {t.k1, t['k' .. 100], t[77.5], t[-9], t[-z], t[true], t[false], t[t], t.k101 == nil}
local t = {}; for i = 50, 1, -1 do t[i] = i end; local s = 0; for k, v in pairs(t) do s = s + v; t[k] = nil end; return {s, next(t) == nil}
local t, s = {1, 2, 3}, 0; for k, v in next, t, 1 do s = s + v end; for i, v in ipairs(t) do i = 5; s = s + v end; return s
return {'' == ('a'):sub(2), ('ab'):sub(1, 1) == 'a', ('ab'):sub(1, 1) == 'ab', 0 == false, 0 == nil, '' and 1, 0 and 1, 0/0 == 0/0, 5e-324 == false, 1.5e-323 == ''}
return {19.99 .. '', -0.5 .. '', 0.0001 .. '', 0.00001 .. '', 1e14 .. '', 99999999999999 .. '', 0.1 + 0.2 .. '', tostring(tonumber('-0')), tostring(tonumber('.5')), tostring(tonumber('.'))}
