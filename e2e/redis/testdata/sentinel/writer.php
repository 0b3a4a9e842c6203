<?php
// Usage: writer.php PREFIX HOST... It prints each acknowledged key.
error_reporting(E_ALL & ~E_DEPRECATED);
require 'Predis/autoload.php';

$sentinels = array_map(fn ($host) => "tcp://$host:26379?timeout=0.5&read_write_timeout=0.5", array_slice($argv, 2));
for ($i = 0; $i < 100000; $i++) {
    try {
        // Like a web request, each write has its own client.
        $client = new Predis\Client($sentinels, ['replication' => 'sentinel', 'service' => 'mymaster']);
        $client->set("$argv[1]:$i", 1);
        echo "$argv[1]:$i\n";
    } catch (Predis\PredisException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
    }
    usleep(20000);
}
