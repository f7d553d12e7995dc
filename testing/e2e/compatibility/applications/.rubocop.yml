AllCops:
  TargetRubyVersion: 3.1
  NewCops: disable
  SuggestExtensions: false
  Exclude: [applications_test.rb]

# A test is a linear sequence of steps and assertions.
Metrics:
  Enabled: false

Style/StringLiterals:
  EnforcedStyle: double_quotes
