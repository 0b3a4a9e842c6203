<?php
// Sends a steady load with PHP's memcached extension; see e2e/clients/steady_load_test.go.
[, $prefix, $server] = $argv;
[$host, $port] = explode(':', $server);
$m = new Memcached();
$m->addServer($host, (int) $port);
$m->setOptions([
    Memcached::OPT_TCP_NODELAY => true,
    Memcached::OPT_CONNECT_TIMEOUT => 60000,
    Memcached::OPT_POLL_TIMEOUT => 60000,
]);
$last = $in_doubt = []; // by key: the last acknowledged value, and the values in doubt

$step = function (int $i) use ($m, $prefix, &$last, &$in_doubt): string {
    $key = $prefix . intdiv($i, 2) % 10;
    if ($i % 2) {
        $value = $m->get($key);
        if (!in_array($m->getResultCode(), [Memcached::RES_SUCCESS, Memcached::RES_NOTFOUND], true)) {
            fwrite(STDERR, "$key " . $m->getLastErrorMessage() . "\n");
            return 'E';
        }
        return $value === ($last[$key] ?? false) || in_array($value, $in_doubt[$key] ?? [], true) ? '.' : 'X';
    }
    if ($m->set($key, "$i")) {
        $last[$key] = "$i";
        return '.';
    }
    $in_doubt[$key][] = "$i";
    fwrite(STDERR, "$key " . $m->getLastErrorMessage() . "\n");
    return str_contains($m->getLastErrorMessage(), 'not applied') ? 'F' : '?';
};

while (($line = fgets(STDIN)) !== false) {
    [, $first, $end] = explode(' ', trim($line));
    $results = '';
    $max_latency = 0;
    for ($i = (int) $first; $i < (int) $end; $i++) {
        $start = hrtime(true);
        $results .= $step($i);
        $latency = hrtime(true) - $start;
        $max_latency = max($max_latency, $latency);
        usleep(max(0, intdiv(20_000_000 - $latency, 1000)));
    }
    echo $results, ' ', intdiv($max_latency, 1_000_000), "\n";
}
