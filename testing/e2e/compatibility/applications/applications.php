<?php

// Libraries for Redis as their users run them, unchanged. RINGKV_URL names the server.

use Illuminate\Cache\RateLimiter;
use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Redis\RedisManager;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

require_once 'Illuminate/Cache/autoload.php';
require_once 'Illuminate/Redis/autoload.php';
require_once 'Symfony/Component/Cache/autoload.php';

$url = getenv('RINGKV_URL');

function same($expected, $seen)
{
    if ($seen !== $expected) {
        throw new Exception(var_export($seen, true).' instead of '.var_export($expected, true));
    }
}

function visit(): int
{
    session_id('visitor');
    same(true, session_start());
    $visits = ($_SESSION['visits'] ?? 0) + 1;
    usleep(20_000);
    $_SESSION['visits'] = $visits;
    same(true, session_write_close());
    return $visits;
}

RedisAdapter::createConnection($url)->flushAll();

// Sessions. Without the lock, visits at the same time would count from the same number.
ini_set('session.save_handler', 'redis');
ini_set('session.save_path', str_replace('redis://', 'tcp://', $url));
ini_set('redis.session.locking_enabled', 1);
ini_set('redis.session.lock_retries', -1);
for ($visitor = 0; $visitor < 4; $visitor++) {
    if (pcntl_fork() === 0) {
        visit();
        exit;
    }
}
while (pcntl_wait($status) > 0) {
    same(0, $status);
}
same(5, visit());

// Laravel.
$redis = new RedisManager(null, 'phpredis', [
    'options' => ['prefix' => 'laravel_database_'],
    'default' => ['url' => $url],
    'cache' => ['url' => $url, 'database' => 1],
]);
$redis->set('of another database', 1);
$cache = new Repository(new RedisStore($redis, 'laravel_cache', 'cache'));
$made = 0;
$make = function () use (&$made) {
    return ['made' => ++$made];
};
same(['made' => 1], $cache->remember('page', 60, $make));
same(['made' => 1], $cache->remember('page', 60, $make));
same(true, $cache->put('a', 'one', 60));
same([false, true], [$cache->add('a', 2, 60), $cache->add('b', 2, 60)]);
same(true, $cache->putMany(['c' => [3], 'd' => 4.5], 60));
same(['a' => 'one', 'b' => '2', 'c' => [3], 'none' => null], $cache->many(['a', 'b', 'c', 'none']));
same([3, 5], [$cache->increment('b'), $cache->increment('b', 2)]);

[$lock, $other] = [$cache->lock('job', 60), $cache->lock('job', 60)];
same([true, false], [$lock->get(), $other->get()]);
same([false, true], [$other->release(), $lock->release()]);
same(true, $other->get());

$limiter = new RateLimiter($cache);
$enter = fn ($user) => $limiter->attempt($user, 2, fn () => 'in', 60);
same(['in', 'in', false, 'in'], array_map($enter, ['a', 'a', 'a', 'b']));

// Enough entries that the tag's set is split into pages.
for ($number = 0; $number < 1000; $number++) {
    $cache->tags(['people', 'authors'])->put("author.$number", "name $number", 60);
}
$cache->tags(['people', 'artists'])->forever('artist', 'name');
$tagged = fn () => [
    $cache->tags(['people', 'authors'])->get('author.7'),
    $cache->tags(['people', 'artists'])->get('artist'),
];
same(['name 7', 'name'], $tagged());
$cache->tags('authors')->flush();
same([null, 'name'], $tagged());
$cache->tags('people')->flush();
same([null, null], $tagged());
// New tag IDs alone would hide the entries, so check that they were deleted.
same([], $redis->connection('cache')->keys('*:author.*'));

same(true, $cache->flush());
same([null, '1'], [$cache->get('page'), $redis->get('of another database')]);

// Symfony.
$client = RedisAdapter::createConnection("$url/2");
[$cache, $other] = [new RedisAdapter($client, 'shop', 60), new RedisAdapter($client, 'blog', 60)];
$made = 0;
same(['made' => 1], $cache->get('page', $make));
same(['made' => 1], $cache->get('page', $make));
foreach ([$cache, $other] as $each) {
    for ($number = 0; $number < 2000; $number++) {
        $each->saveDeferred($each->getItem("user.$number")->set([$number]));
    }
    same(true, $each->commit());
}
same([7], $cache->getItem('user.7')->get());
same(true, $cache->clear());
same([false, true], [$cache->hasItem('user.7'), $other->hasItem('user.7')]);

// Its script deletes keys that it has not declared.
$client = RedisAdapter::createConnection(getenv('RINGKV_URL'));
$cache = new RedisTagAwareAdapter($client, 'tagged');
foreach (['a' => 'red', 'b' => 'red', 'c' => 'blue'] as $key => $tag) {
    same(true, $cache->save($cache->getItem($key)->set(1)->tag($tag)));
}
same(true, $cache->invalidateTags(['red']));
same([false, false, true], array_map($cache->hasItem(...), ['a', 'b', 'c']));
