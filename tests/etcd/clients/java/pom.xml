<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.annulus</groupId>
  <artifactId>jetcd-check</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>io.etcd</groupId>
      <artifactId>jetcd-core</artifactId>
      <!-- The script `programs` sets the version. -->
      <version>${jetcd.version}</version>
    </dependency>
  </dependencies>
</project>
