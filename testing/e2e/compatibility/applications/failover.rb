# frozen_string_literal: true

# A Sidekiq worker or producer with default settings, for failovers.rs.

ENV["REDIS_URL"] = ENV.fetch("RINGKV_URL")

require "sidekiq"

# Appends its number to a file.
class RecordNumber
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV.fetch("RINGKV_JOBS"), "#{number}\n", mode: "a")
  end
end

if $PROGRAM_NAME == __FILE__
  exec("sidekiq", "-r", File.expand_path(__FILE__)) if ARGV.first == "work"
  $stdin.each_line { |line| RecordNumber.perform_async(Integer(line)) }
end
