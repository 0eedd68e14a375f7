import java.lang.reflect.Method;
import java.util.List;
import org.openapitools.client.*;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

/** Creates a volume, reads events and applies a service with a client from openapi-generator. */
public class Generated {
  static final String ROLE = "java";

  public static void main(String[] args) throws Exception {
    ApiClient client = Configuration.getDefaultApiClient();
    client.setBasePath(System.getenv("CLUSTER_URL")).setReadTimeout(120_000);
    client.addDefaultHeader("Holdfast-Errors", "json");
    client.setUsername("ops");
    client.setPassword(System.getenv("CLUSTER_SECRET"));

    String cursor = Event.fromJson(events("now").get(0)).getCursor();
    createVolume();
    for (int poll = 0; !events(cursor).toString().contains("\"volumes\":[\"orders\"]"); poll++) {
      assert poll < 120 : "the volume has no event";
    }
    applyServices();
    System.out.println("Java client: created a volume, applied services, and read " + readLists());
  }

  static List<String> events(String after) throws ApiException {
    return new ClusterApi().watchEvents(null, after, null, "1s").lines().toList();
  }

  static ApplyTransactionResult commit(AgentOperation operation, boolean dryRun) throws Exception {
    var body = new TransactionRequest().addOperationsItem(operation);
    return new OperationsApi()
        .applyTransaction(body, null, null, "checkpointed", "60s", null, null, dryRun);
  }

  static void createVolume() throws Exception {
    List<ListAgentsItem> agents = call(new AgentsApi(), "listAgents");
    String agent = agents.get(0).getId();
    var owner = new ReservationInfo().type(ReservationType.DYNAMIC).role(ROLE).principal("ops");
    var disk = new Resource().name("disk").type(ValueType.SCALAR).scalar(new Scalar().value(16.0));
    var reserve = new AgentOperation().agentId(agent).type(AgentOperation.TypeEnum.RESERVE);
    reserve.reserve(new ResourceList().addResourcesItem(disk.addReservationsItem(owner)));
    assert commit(reserve, true).getWouldBeAccepted();
    assert commit(reserve, false).getTransactionId() != null;

    var mount = new VolumeMount().containerPath("data").mode(VolumeMode.RW);
    var id = new Persistence().id("orders").principal("ops");
    disk.disk(new DiskInfo().persistence(id).volume(mount));
    var create = new AgentOperation().agentId(agent).type(AgentOperation.TypeEnum.CREATE);
    commit(create.create(new VolumeList().addVolumesItem(disk)), false);
    try {
      throw new AssertionError(commit(create, false));
    } catch (ApiException refused) {
      assert ErrorBody.fromJson(refused.getResponseBody()).getReason().equals("VOLUME_EXISTS");
    }

    var desired = new DesiredVolume().id("logs").role(ROLE).size("16MiB");
    ApplyResult applied =
        call(new OperationsApi(), "applyState", new DesiredState().addVolumesItem(desired));
    assert applied.getVolumes().get(0).getChange() == ItemChange.CREATED : applied;
    var guard = new OperatorCall().type(OperatorCall.TypeEnum.GUARD_ROLE);
    guard.guardRole(new GuardRole().role(ROLE).guarded(true));
    call(new OperationsApi(), "operatorCall", guard);
  }

  static void applyServices() throws Exception {
    var services = new ServicesApi();
    var definition = new ServiceDefinition().name("java").role(ROLE).argv(List.of("sleep", "3600"));
    call(services, "applyService", definition.resources(new ServiceResources().cpus(0.1)));
    for (String name : List.of("java", "idle", "saved")) {
      ServiceStatus stored = call(services, "getService", name);
      ServiceResponse applied = call(services, "applyService", stored.getDefinition());
      assert applied.getChange() == ServiceChange.UNCHANGED : applied;
    }
  }

  /** Decodes the objects that scenario.py has left. */
  static String readLists() throws Exception {
    int count = 0;
    for (String topic :
        "Agents Backups Inventory Moves Operations Purges Secrets Security Servers Services"
            .split(" ")) {
      var type = Class.forName("org.openapitools.client.api." + topic + "Api");
      for (Method method : type.getMethods()) {
        if (method.getName().matches("list.*WithHttpInfo")) {
          call(type.getConstructor().newInstance(), method.getName());
          count++;
        }
      }
    }
    return count + " lists";
  }

  /** Passes null for the remaining parameters, which are positional and grow with each version. */
  @SuppressWarnings("unchecked")
  static <T> T call(Object api, String name, Object... first) throws Exception {
    for (Method method : api.getClass().getMethods()) {
      if (method.getName().equals(name)) {
        return (T) method.invoke(api, java.util.Arrays.copyOf(first, method.getParameterCount()));
      }
    }
    throw new NoSuchMethodException(name);
  }
}
