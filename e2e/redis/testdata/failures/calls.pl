# Usage: calls.pl HOST REDIS_PORT MEMCACHED_PORT. See e2e/redis/library_failures_test.go.
use strict;
use warnings;
use Cache::Memcached;
use Cache::Memcached::Fast;

for my $class ('Cache::Memcached', 'Cache::Memcached::Fast') {
    my $c = $class->new({ servers => ["$ARGV[0]:$ARGV[2]"], connect_timeout => 60, select_timeout => 60, io_timeout => 60 });
    printf "$class set: %s\n", $c->set('perl', 'v') ? 'true' : 'false';
    printf "$class get: %s\n", $c->get('perl') ? 'true' : 'false';
}
