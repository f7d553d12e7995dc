# frozen_string_literal: true

# Sends empty jobs through two queues for `cargo xtask bench transactions`, and prints a line for
# each completed one. The Sidekiq process loads this file. Connections are spread over REDIS_URLS.

require "sidekiq"

PRODUCERS = 25
URLS = ENV.fetch("REDIS_URLS").split
# A producer takes a ticket for each job, and the job returns it.
TICKETS = Thread::Queue.new([true] * 100)

# Only reports that it has run.
class Empty
  include Sidekiq::Worker

  def perform
    $stdout.write("completed\n")
    TICKETS << true
  end
end

# A saturated machine can exceed the default timeout of five seconds.
def pool(size) = ConnectionPool.new(size:) { Redis.new(url: URLS.rotate!.first, timeout: 30) }

def produce
  client = Sidekiq::Client.new(pool(1))
  client.push("class" => Empty, "args" => [], "queue" => %w[first second].sample) while TICKETS.pop
end

$stdout.sync = true
Thread.abort_on_exception = true
Sidekiq.logger.level = :error
Redis.silence_deprecations = true
Sidekiq.configure_server do |config|
  config.redis = pool(config.options[:concurrency] + 5)
  config.error_handlers << ->(error, _context) { Thread.main.raise(error) }
  config.on(:startup) { PRODUCERS.times { Thread.new { produce } } }
end
