# frozen_string_literal: true

# The jobs of sidekiq_test.rb. The Sidekiq process loads this file.

require "sidekiq"

Sidekiq.configure_server do |config|
  options = Sidekiq::VERSION.to_i < 7 ? config.options : config
  options[:poll_interval_average] = 0.2
end

# Appends a value to a list.
class Record
  include Sidekiq::Worker

  def perform(list, value)
    Sidekiq.redis { |redis| redis.rpush(list, value) }
  end
end

# Fails until it has been attempted more than `failures` times.
class Flaky
  include Sidekiq::Worker
  sidekiq_options retry: 1
  sidekiq_retry_in { 1 }

  def perform(counter, failures)
    raise "not yet" if Sidekiq.redis { |redis| redis.incr(counter) } <= failures
  end
end

# Runs until Sidekiq shuts down.
class Endless
  include Sidekiq::Worker

  def perform = sleep
end
