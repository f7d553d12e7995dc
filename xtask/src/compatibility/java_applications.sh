# Downloads the libraries in the pom.xml of the directory $1, and compiles its tests. Java and Maven
# come from conda-forge if they are missing.
set -eu
PATH="$PWD/tools/bin:$PATH"
{ command -v javac && command -v mvn; } > /dev/null ||
    micromamba create --yes --quiet --override-channels --channel conda-forge \
        --prefix "$PWD/tools" maven openjdk
cmp -s "$1/pom.xml" installed || {
    rm -rf target
    cp "$1/pom.xml" .
    mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
    cp pom.xml installed
}
javac -Xlint:all,-path,-classfile -Werror -cp 'target/dependency/*' -d . "$1"/*.java
ln -sf "$(command -v java)" java
