<?php
// Tests PHP's memcached extension against argv[1]:argv[2]. argv[3] is the protocol: text or binary.
$m = new Memcached();
$m->setOptions([Memcached::OPT_CONNECT_TIMEOUT => 30000, Memcached::OPT_POLL_TIMEOUT => 30000]);
$binaryProtocol = $argv[3] === 'binary';
$m->setOption(Memcached::OPT_BINARY_PROTOCOL, $binaryProtocol);
$m->addServer($argv[1], (int) $argv[2]);

function want(string $what, mixed $got, mixed $expected): void
{
    global $m;
    if ($got !== $expected) {
        $got = substr(var_export($got, true), 0, 200);
        $expected = substr(var_export($expected, true), 0, 200);
        exit("$what: got $got, want $expected; the last result: {$m->getResultMessage()}\n");
    }
}

$binary = implode(array_map('chr', range(0, 255))) . "\r\nEND\r\n";
$large = random_bytes(1000000);

want('flush', $m->flush(), true);
want('get of nothing', $m->get('none'), false);
want('its code', $m->getResultCode(), Memcached::RES_NOTFOUND);
foreach (['binary' => $binary, 'large' => $large, 'compressed' => str_repeat('0123456789', 100000),
    'empty' => '', 'number' => 7, 'float' => 1.5, 'true' => true, 'array' => ['a' => [1, null]]] as $key => $value) {
    want("set $key", $m->set($key, $value), true);
    want("get $key", $m->get($key), $value);
}

$many = [];
foreach (range(0, 299) as $i) {
    $many["many$i"] = "$i";
}
want('setMulti', $m->setMulti($many), true);
want('getMulti', $m->getMulti([...array_keys($many), 'none'], Memcached::GET_PRESERVE_ORDER), $many + ['none' => null]);
want('getDelayed', $m->getDelayed(['many1', 'many2'], true), true);
want('fetchAll', array_column($m->fetchAll(), 'value', 'key'), ['many1' => '1', 'many2' => '2']);
want('deleteMulti', $m->deleteMulti(['many1', 'none']), ['many1' => true, 'none' => Memcached::RES_NOTFOUND]);

$m->setOption(Memcached::OPT_COMPRESSION, false);
want('add', $m->add('binary', 'x'), false);
want('add new', $m->add('new', 'y'), true);
want('replace', $m->replace('new', 'y'), true);
want('replace nothing', $m->replace('none', 'y'), false);
want('append', $m->append('new', 'z'), true);
want('prepend', $m->prepend('new', 'x'), true);
$got = $m->get('new', null, Memcached::GET_EXTENDED);
want('get with a cas unique', $got['value'], 'xyz');
want('cas', $m->cas($got['cas'], 'new', 'mine'), true);
want('late cas', $m->cas($got['cas'], 'new', 'late'), false);
want('its code', $m->getResultCode(), Memcached::RES_DATA_EXISTS);
want('get', $m->get('new'), 'mine');

want('set', $m->set('n', 10), true);
want('increment', $m->increment('n', 5), 15);
want('decrement', $m->decrement('n', 20), 0);
want('increment nothing', $m->increment('none'), false);

want('touch', $m->touch('n', 1000), true);
want('touch nothing', $m->touch('none', 1000), false);
want('set by a negative time', $m->set('gone', 'x', -1), true);
// Times are unsigned in the binary protocol, so -1 is the latest possible date.
want('get what is gone', $m->get('gone'), $binaryProtocol ? 'x' : false);
want('delete', $m->delete('n'), true);
want('delete nothing', $m->delete('n'), false);
want('its code', $m->getResultCode(), Memcached::RES_NOTFOUND);

foreach ([Memcached::OPT_NOREPLY, Memcached::OPT_BUFFER_WRITES] as $option) {
    $m->setOption($option, true); // on a new connection
    $m->get('none');
    want('quiet set', $m->set("quiet$option", '1'), true);
    want('get what was set quietly', $m->get("quiet$option"), '1');
    $m->setOption($option, false);
}
want('stats', count($m->getStats()), 1);
want('version', count($m->getVersion()), 1);
echo "ok\n";
