# frozen_string_literal: true

# Sends empty jobs through two queues for `cargo xtask bench transactions`, and prints how many ran
# per second. The Sidekiq process loads this file.

require "sidekiq"

PRODUCERS = 25
JOBS_PER_PRODUCER = 200
JOBS = PRODUCERS * JOBS_PER_PRODUCER
DONE = Thread::Queue.new

# Only reports that it has run.
class Empty
  include Sidekiq::Worker

  def perform = DONE << true
end

def produce
  client = Sidekiq::Client.new(ConnectionPool.new(size: 1) { Redis.new })
  JOBS_PER_PRODUCER.times { client.push("class" => Empty, "args" => [], "queue" => %w[first second].sample) }
end

def measure
  started = Time.now
  PRODUCERS.times { Thread.new { produce } }
  JOBS.times { DONE.pop }
  puts JOBS / (Time.now - started)
  $stdout.flush
  exit!(true)
end

Thread.abort_on_exception = true
Sidekiq.logger.level = :error
Redis.silence_deprecations = true
Sidekiq.configure_server { |config| config.on(:startup) { Thread.new { measure } } }
