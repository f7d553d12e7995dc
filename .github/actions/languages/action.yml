name: languages
description: Installs the versions of Python, Go, Java and Maven that the test applications need.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - name: Install Maven
      shell: bash
      env:
        VERSION: 3.10.3
      run: |
        cd "$RUNNER_TEMP"
        mvn --quiet --batch-mode dependency:copy -DoutputDirectory=. \
          -Dartifact="org.apache.maven:apache-maven:$VERSION:tar.gz:bin"
        tar xzf "apache-maven-$VERSION-bin.tar.gz"
        echo "$PWD/apache-maven-$VERSION/bin" >> "$GITHUB_PATH"
