# Sidekiq with its default options. Arguments: `work` or `produce`, and the port. application.py describes input and output.
# Sidekiq keeps no record of a completed job, so the worker reports that.
role, port = ARGV
ENV['REDIS_URL'] = "redis://127.0.0.1:#{port}"
EVENTS = File.open(ENV.fetch('EVENTS'), 'a')

require 'sidekiq/cli' if role == 'work'
require 'sidekiq'

# With Sidekiq 6, the gem redis would warn of each BRPOP.
Redis.silence_deprecations = true if defined?(Redis)
Sidekiq.logger.level = Logger::WARN

sentinels = ENV.fetch('SENTINELS', '').split.map { |number| { host: '127.0.0.1', port: Integer(number) } }
unless sentinels.empty?
  redis = { url: 'redis://tag-sidekiq', role: :master, sentinels: sentinels }
  Sidekiq.configure_server { |config| config.redis = redis }
  Sidekiq.configure_client { |config| config.redis = redis }
end

class Report
  include Sidekiq::Worker

  def perform(job)
    EVENTS.syswrite("ran #{job}\ncompleted #{job}\n")
  end
end

if role == 'work'
  # Sidekiq requires the file of the application, which is running already.
  $LOADED_FEATURES << File.realpath(__FILE__)
  Sidekiq::CLI.instance.parse(['--require', File.realpath(__FILE__)])
  Sidekiq::CLI.instance.run
else
  $stdin.each_line(chomp: true) do |job|
    Report.perform_async(job)
    EVENTS.syswrite("added #{job}\n")
  rescue StandardError => error
    warn error.inspect
    EVENTS.syswrite("refused #{job}\n")
  end
end
