import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.Lease;
import io.etcd.jetcd.Lock;
import io.etcd.jetcd.lock.LockResponse;
import io.etcd.jetcd.options.WatchOption;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;

/**
 * Puts, watches and locks with jetcd.
 * The arguments are a URL, a prefix for keys, and with https the folder of the credentials.
 */
final class Check {
  public static void main(String[] arguments) throws Exception {
    ClientBuilder builder = Client.builder().endpoints(arguments[0]);
    if (arguments.length > 2) {
      String token = Files.readString(Path.of(arguments[2], "token")).strip();
      builder.sslContext(tls -> tls.trustManager(Path.of(arguments[2], "ca.crt").toFile()));
      builder.user(ByteSequence.from("programs", UTF_8)).password(ByteSequence.from(token, UTF_8));
    }
    try (Client client = builder.build()) {
      putAndWatch(client, ByteSequence.from(arguments[1] + "/key", UTF_8));
      lock(client, ByteSequence.from(arguments[1] + "/lock", UTF_8));
    }
    System.exit(0);
  }

  private static void putAndWatch(Client client, ByteSequence key) throws Exception {
    KV keys = client.getKVClient();
    long revision = keys.get(key).get().getHeader().getRevision();
    WatchOption fromNow = WatchOption.builder().withRevision(revision + 1).build();
    CompletableFuture<ByteSequence> change = new CompletableFuture<>();
    client.getWatchClient().watch(key, fromNow, batch ->
        batch.getEvents().forEach(event -> change.complete(event.getKeyValue().getValue())));
    keys.put(key, ByteSequence.from("one", UTF_8)).get();
    System.out.println("get=" + keys.get(key).get().getKvs().get(0).getValue().toString(UTF_8));
    System.out.println("watch=" + change.get().toString(UTF_8));
  }

  private static void lock(Client client, ByteSequence name) throws Exception {
    Lock locks = client.getLockClient();
    Lease leases = client.getLeaseClient();
    ByteSequence held = locks.lock(name, leases.grant(60).get().getID()).get().getKey();
    CompletableFuture<LockResponse> waiting = locks.lock(name, leases.grant(60).get().getID());
    LockResponse early = waiting.copy().completeOnTimeout(null, 1, SECONDS).get();
    System.out.println("excluded=" + (early == null));
    locks.unlock(held).get();
    System.out.println("acquired=" + !waiting.get().getKey().equals(held));
  }
}
