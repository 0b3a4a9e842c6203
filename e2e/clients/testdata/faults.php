<?php
// Runs the operations of e2e/clients/libraries_test.go with PHP's memcached extension (libmemcached).
[, $setting, $prefix] = $argv;
$m = new Memcached();
foreach (array_slice($argv, 3) as $server) {
    [$host, $port] = explode(':', $server);
    $m->addServer($host, (int) $port);
}
$m->setOptions([
    Memcached::OPT_BINARY_PROTOCOL => str_contains($setting, 'binary'),
    Memcached::OPT_TCP_NODELAY => true,
    Memcached::OPT_CONNECT_TIMEOUT => 60000,
    Memcached::OPT_POLL_TIMEOUT => 60000,
]);
if (getenv('APP_PASSWORD')) {
    $m->setSaslAuthData('app', getenv('APP_PASSWORD'));
}
if (str_contains($setting, 'failover')) {
    // Eject a server after one failure, for longer than the test runs.
    $m->setOptions([
        Memcached::OPT_LIBKETAMA_COMPATIBLE => true,
        Memcached::OPT_REMOVE_FAILED_SERVERS => true,
        Memcached::OPT_SERVER_FAILURE_LIMIT => 1,
        Memcached::OPT_RETRY_TIMEOUT => 1,
        Memcached::OPT_DEAD_TIMEOUT => 3600,
    ]);
}
// Connect first, because libmemcached run_op not open a connection for buffered writes.
$m->getVersion();
$m->setOption(Memcached::OPT_BUFFER_WRITES, $setting === 'buffered');
$m->setOption(Memcached::OPT_NOREPLY, str_contains($setting, 'noreply'));

while (($line = fgets(STDIN)) !== false) {
    [$op, $from, $to] = explode(' ', trim($line));
    $results = '';
    foreach (array_chunk(range((int) $from, $to - 1), $op === 'get' ? 1 : 100) as $numbers) {
        $values = [];
        foreach ($numbers as $i) {
            $values["$prefix$i"] = str_repeat("$prefix$i ", 50);
        }
        if ($op === 'set') {
            $stored = '';
            foreach ($values as $key => $value) {
                $stored .= $m->set($key, $value) ? '.' : 'E';
            }
            // Flush the buffered writes. If that fails, any of them may have failed.
            if ($setting === 'buffered' && !$m->flushBuffers()) {
                $stored = str_repeat('E', count($values));
            }
            $results .= $stored;
            continue;
        }
        if ($op === 'get') {
            $got = [array_key_first($values) => $m->get(array_key_first($values))];
        } else {
            $got = $m->getMulti(array_keys($values)) ?: [];
        }
        $code = $m->getResultCode();
        foreach ($values as $key => $value) {
            $results .= match (true) {
                ($got[$key] ?? false) !== false => $got[$key] === $value ? '.' : 'X',
                $code === Memcached::RES_SUCCESS, $code === Memcached::RES_NOTFOUND => '-',
                default => 'E',
            };
        }
    }
    echo $results, "\n";
}
