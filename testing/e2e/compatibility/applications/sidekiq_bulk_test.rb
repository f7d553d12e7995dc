# frozen_string_literal: true

ENV["REDIS_URL"] = ENV.fetch("RINGKV_URL")

require "minitest/autorun"
require_relative "sidekiq_jobs"
require "sidekiq/api"

# Sidekiq adds many jobs in one call.
class SidekiqBulkTest < Minitest::Test
  JOBS = 10_000

  def push(options = {})
    arguments = Array.new(JOBS) { |number| ["done", number] }
    Sidekiq::Client.push_bulk({ "class" => Record, "args" => arguments }.merge(options))
  end

  def test_immediate_jobs
    assert_equal push.sort, Sidekiq::Queue.new.map(&:jid).sort
    assert_equal JOBS, Sidekiq::Queue.new.size
  end

  def test_scheduled_jobs
    push("at" => Time.now.to_f + 3600)
    assert_equal JOBS, Sidekiq::ScheduledSet.new.size
  end
end
