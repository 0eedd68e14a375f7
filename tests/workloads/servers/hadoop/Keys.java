import java.io.IOException;
import java.security.Security;
import java.util.Scanner;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider;

/** An HDFS client. For each line, it writes that key to a file, or prints all keys for "read". */
public class Keys {
  public static void main(String[] arguments) {
    Security.setProperty("networkaddress.cache.ttl", "0");
    Security.setProperty("networkaddress.cache.negative.ttl", "0");
    Configuration settings = new Configuration();
    settings.set("fs.defaultFS", "hdfs://hdfs");
    settings.set("dfs.nameservices", "hdfs");
    settings.set("dfs.ha.namenodes.hdfs", "0,1");
    settings.set("dfs.namenode.rpc-address.hdfs.0", "namenode-0.namenode.holdfast:8020");
    settings.set("dfs.namenode.rpc-address.hdfs.1", "namenode-1.namenode.holdfast:8020");
    settings.set("dfs.client.failover.proxy.provider.hdfs", ConfiguredFailoverProxyProvider.class.getName());
    settings.setInt("dfs.blocksize", 1 << 20);
    // The defaults wait for up to a minute on a dead host.
    settings.setInt("dfs.client.failover.sleep.max.millis", 500);
    settings.setInt("dfs.client.socket-timeout", 5000);
    settings.setInt("ipc.client.connect.timeout", 3000);
    settings.setInt("ipc.client.rpc-timeout.ms", 10000);
    for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
      String line = input.nextLine();
      try (FileSystem files = FileSystem.newInstance(settings)) {
        System.out.println("ok" + (line.equals("read") ? read(files) : write(files, line)));
      } catch (IOException | IllegalArgumentException error) {
        System.out.println(error.toString().replace('\n', ' '));
      }
    }
  }

  private static String write(FileSystem files, String key) throws IOException {
    try (FSDataOutputStream output = files.create(new Path("/new"))) {
      output.writeUTF(key);
    }
    files.mkdirs(new Path("/keys"));
    if (!files.rename(new Path("/new"), new Path("/keys/" + key))) {
      throw new IOException("cannot rename the file of " + key);
    }
    return "";
  }

  private static String read(FileSystem files) throws IOException {
    StringBuilder keys = new StringBuilder();
    for (FileStatus file : files.listStatus(new Path("/keys"))) {
      try (FSDataInputStream input = files.open(file.getPath())) {
        keys.append(' ').append(input.readUTF());
      }
    }
    return keys.toString();
  }
}
