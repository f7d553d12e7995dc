# Libraries for Redis as their users run them, unchanged. RINGKV_URL names the server.

require "active_support"
require "logger"
require "minitest/autorun"
require "rack/attack"
require "redis"

URL = ENV.fetch("RINGKV_URL")

# Without it the cache says nothing of errors, and misses.
ActiveSupport::Cache::Store.logger = Logger.new($stderr, level: Logger::ERROR)

class Applications < Minitest::Test
  def setup
    @redis = Redis.new(url: URL)
    @redis.flushall
    @cache = cache(namespace: "shop")
  end

  def cache(**options)
    ActiveSupport::Cache::RedisCacheStore.new(url: "#{URL}/1", read_timeout: 10, **options)
  end

  def test_cache
    made = 0
    2.times { assert_equal({ made: 1 }, @cache.fetch("page") { { made: made += 1 } }) }
    assert @cache.write("a", 1)
    refute @cache.write("a", 2, unless_exist: true)
    @cache.write_multi({ "b" => [2], "c" => "3" * 5000 })
    @cache.write_multi({ "d" => 4 }, expires_in: 60)
    expected = { "a" => 1, "b" => [2], "c" => "3" * 5000, "d" => 4 }
    assert_equal expected, @cache.read_multi("a", "b", "c", "d", "none")
    assert_equal [1, 3], [1, 2].map { |amount| @cache.increment("visits", amount) }
    assert_equal "3", @cache.read("visits", raw: true)
  end

  def test_expiry
    # The cache itself does not know when a raw value expires.
    @cache.write("short", 1, expires_in: 0.1, raw: true)
    @cache.write("long", 1, expires_in: 60, raw: true)
    sleep 0.2
    assert_equal [nil, "1"], %w[short long].map { |name| @cache.read(name, raw: true) }
  end

  def test_deleting
    other = cache(namespace: "blog")
    names = (1..2000).map { |number| "user/#{number}" }
    [@cache, other].each { |each| each.write_multi(names.index_with(1).merge("page" => 1)) }
    @cache.delete_matched("user/*")
    assert_equal ["page"], @cache.read_multi("page", *names).keys
    @cache.clear
    assert_nil @cache.read("page")
    assert_equal 2001, other.read_multi("page", *names).size
    @redis.set("of another database", 1)
    cache.clear
    assert_nil other.read("page")
    assert_equal ["of another database"], @redis.keys
  end

  def test_rack_attack
    Rack::Attack.cache.store = @cache
    Rack::Attack.throttle("visits", limit: 2, period: 86_400, &:ip)
    server = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, ["in"]] }))
    visitors = %w[10.0.0.1 10.0.0.1 10.0.0.1 10.0.0.2]
    seen = visitors.map { |address| server.get("/", "REMOTE_ADDR" => address).status }
    assert_equal [200, 200, 429, 200], seen
  end
end
