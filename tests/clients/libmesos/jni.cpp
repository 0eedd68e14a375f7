// The native methods of org.apache.mesos.MesosSchedulerDriver that Spark and Volumes.java call.
// The packaged C++ driver of Mesos 1.11.0 has neither JNI nor headers, so this file declares the
// part of its ABI that it needs. Messages pass between the languages in serialized form.
#include <jni.h>

#include <string>
#include <vector>

using std::string;
using std::vector;

namespace google::protobuf {
struct MessageLite {
  bool ParseFromString(const string&);
  string SerializeAsString() const;
};
}  // namespace google::protobuf

namespace mesos {
// The size is exact for messages in vectors: `nm -DS` shows it for _NAME_default_instance_.
// For the others it only has to be large enough.
constexpr int ENOUGH = 1024;
#define MESSAGE(Name, size)                                             \
  struct Name : google::protobuf::MessageLite {                         \
    static constexpr auto java_class = "org/apache/mesos/Protos$" #Name; \
    Name();                                                             \
    Name(const Name&);                                                  \
    ~Name();                                                            \
    alignas(8) char fields[size];                                       \
  }
MESSAGE(Offer, 0xa0);
MESSAGE(OfferID, 0x20);
MESSAGE(Offer_Operation, 0x78);
MESSAGE(TaskInfo, 0xe0);
MESSAGE(Credential, ENOUGH);
MESSAGE(ExecutorID, ENOUGH);
MESSAGE(Filters, ENOUGH);
MESSAGE(FrameworkID, ENOUGH);
MESSAGE(FrameworkInfo, ENOUGH);
MESSAGE(MasterInfo, ENOUGH);
MESSAGE(SlaveID, ENOUGH);
MESSAGE(TaskID, ENOUGH);
MESSAGE(TaskStatus, ENOUGH);

struct Scheduler;
struct MesosSchedulerDriver {
  MesosSchedulerDriver(Scheduler*, const FrameworkInfo&, const string&, bool);
  MesosSchedulerDriver(Scheduler*, const FrameworkInfo&, const string&, bool, const Credential&);
  int start();
  int stop(bool);
  int abort();
  int join();
  int reviveOffers();
  int suppressOffers();
  int killTask(const TaskID&);
  int acknowledgeStatusUpdate(const TaskStatus&);
  int declineOffer(const OfferID&, const Filters&);
  int launchTasks(const vector<OfferID>&, const vector<TaskInfo>&, const Filters&);
  int acceptOffers(const vector<OfferID>&, const vector<Offer_Operation>&, const Filters&);
  alignas(16) char fields[4 * ENOUGH];
};
}  // namespace mesos
using namespace mesos;

static JavaVM* jvm;

// Returns this thread's environment. The driver calls back on threads of its own.
static JNIEnv* env() {
  void* attached;
  jvm->AttachCurrentThreadAsDaemon(&attached, nullptr);
  return static_cast<JNIEnv*>(attached);
}

// Ends the process if Java has thrown an exception.
static void check() {
  if (!env()->ExceptionCheck()) return;
  env()->ExceptionDescribe();
  env()->FatalError("exception in the Mesos bindings");
}

static jmethodID method(jobject object, const char* name, const string& type) {
  auto id = env()->GetMethodID(env()->GetObjectClass(object), name, type.c_str());
  check();
  return id;
}

static jfieldID field(jobject object, const char* name, const char* type) {
  return env()->GetFieldID(env()->GetObjectClass(object), name, type);
}

// Calls a method that returns byte[].
static string bytes(jobject object, const char* name) {
  auto array = static_cast<jbyteArray>(env()->CallObjectMethod(object, method(object, name, "()[B")));
  string data(env()->GetArrayLength(array), 0);
  env()->GetByteArrayRegion(array, 0, data.size(), reinterpret_cast<jbyte*>(data.data()));
  return data;
}

template <class M> M message(jobject object) {
  M parsed;
  if (!parsed.ParseFromString(bytes(object, "toByteArray"))) env()->FatalError(M::java_class);
  return parsed;
}

template <class M> vector<M> messages(jobject collection) {
  auto to_array = method(collection, "toArray", "()[Ljava/lang/Object;");
  auto array = static_cast<jobjectArray>(env()->CallObjectMethod(collection, to_array));
  vector<M> parsed;
  for (int i = 0; i < env()->GetArrayLength(array); i++)
    parsed.push_back(message<M>(env()->GetObjectArrayElement(array, i)));
  return parsed;
}

// A Java value with its type signature.
struct Java {
  string type;
  jvalue value;
};

// Calls a static method of a class that returns an instance of it.
static Java create(const string& class_name, const char* factory, Java argument) {
  string type = "L" + class_name + ";", signature = "(" + argument.type + ")" + type;
  jclass found = env()->FindClass(class_name.c_str());
  check();
  auto id = env()->GetStaticMethodID(found, factory, signature.c_str());
  jobject created = env()->CallStaticObjectMethodA(found, id, &argument.value);
  check();
  return {type, {.l = created}};
}

static Java java(int number) { return {"I", {.i = number}}; }

static Java java(const char* text) { return {"Ljava/lang/String;", {.l = env()->NewStringUTF(text)}}; }

static Java java(const string& data) {
  jbyteArray array = env()->NewByteArray(data.size());
  env()->SetByteArrayRegion(array, 0, data.size(), reinterpret_cast<const jbyte*>(data.data()));
  return {"[B", {.l = array}};
}

template <class M> Java java(const M& message) {
  return create(M::java_class, "parseFrom", java(message.SerializeAsString()));
}

static Java java(const vector<Offer>& offers) {
  jclass type = env()->FindClass("java/util/ArrayList");
  jobject list = env()->NewObject(type, env()->GetMethodID(type, "<init>", "()V"));
  for (auto& offer : offers)
    env()->CallBooleanMethod(list, method(list, "add", "(Ljava/lang/Object;)Z"), java(offer).value.l);
  return {"Ljava/util/List;", {.l = list}};
}

// Forwards the driver's callbacks. The order of the virtual methods is part of the ABI.
struct mesos::Scheduler {
  jobject driver, scheduler;

  template <class... A> void forward(const char* name, const A&... arguments) {
    env()->PushLocalFrame(64);
    Java converted[] = {{"Lorg/apache/mesos/SchedulerDriver;", {.l = driver}}, java(arguments)...};
    string types;
    vector<jvalue> values;
    for (auto& argument : converted) {
      types += argument.type;
      values.push_back(argument.value);
    }
    env()->CallVoidMethodA(scheduler, method(scheduler, name, "(" + types + ")V"), values.data());
    check();
    env()->PopLocalFrame(nullptr);
  }

  virtual ~Scheduler() {}
  virtual void registered(void*, const FrameworkID& id, const MasterInfo& master) { forward(__func__, id, master); }
  virtual void reregistered(void*, const MasterInfo& master) { forward(__func__, master); }
  virtual void disconnected(void*) { forward(__func__); }
  virtual void resourceOffers(void*, const vector<Offer>& offers) { forward(__func__, offers); }
  virtual void offerRescinded(void*, const OfferID& id) { forward(__func__, id); }
  virtual void statusUpdate(void*, const TaskStatus& status) { forward(__func__, status); }
  virtual void frameworkMessage(void*, const ExecutorID& id, const SlaveID& agent, const string& data) {
    forward(__func__, id, agent, data);
  }
  virtual void slaveLost(void*, const SlaveID& id) { forward(__func__, id); }
  virtual void executorLost(void*, const ExecutorID& id, const SlaveID& agent, int status) {
    forward(__func__, id, agent, status);
  }
  virtual void error(void*, const string& text) { forward(__func__, text.c_str()); }
};

// The driver is never freed: the global reference keeps Java from finalizing it.
extern "C" void Java_org_apache_mesos_MesosSchedulerDriver_initialize(JNIEnv* jni, jobject self) {
  jni->GetJavaVM(&jvm);
  auto get = [&](auto name, auto type) { return jni->GetObjectField(self, field(self, name, type)); };
  auto callbacks = new Scheduler;
  callbacks->driver = jni->NewGlobalRef(self);
  callbacks->scheduler = jni->NewGlobalRef(get("scheduler", "Lorg/apache/mesos/Scheduler;"));
  auto info = message<FrameworkInfo>(get("framework", "Lorg/apache/mesos/Protos$FrameworkInfo;"));
  string master = bytes(get("master", "Ljava/lang/String;"), "getBytes");
  bool implicit = jni->GetBooleanField(self, field(self, "implicitAcknowledgements", "Z"));
  jobject credential = get("credential", "Lorg/apache/mesos/Protos$Credential;");
  auto driver = credential
      ? new MesosSchedulerDriver(callbacks, info, master, implicit, message<Credential>(credential))
      : new MesosSchedulerDriver(callbacks, info, master, implicit);
  jni->SetLongField(self, field(self, "__driver", "J"), reinterpret_cast<jlong>(driver));
}

// NATIVE(name, (C++ arguments), Java parameters...) forwards a method and returns its Status.
#define NATIVE(name, arguments, ...)                                                                           \
  extern "C" jobject Java_org_apache_mesos_MesosSchedulerDriver_##name(JNIEnv* jni, jobject self, ##__VA_ARGS__) { \
    auto driver = reinterpret_cast<MesosSchedulerDriver*>(jni->GetLongField(self, field(self, "__driver", "J"))); \
    return create("org/apache/mesos/Protos$Status", "valueOf", java(driver->name arguments)).value.l;          \
  }
NATIVE(start, ())
NATIVE(stop, (failover), jboolean failover)
NATIVE(abort, ())
NATIVE(join, ())
NATIVE(reviveOffers, ())
NATIVE(suppressOffers, ())
NATIVE(killTask, (message<TaskID>(id)), jobject id)
NATIVE(acknowledgeStatusUpdate, (message<TaskStatus>(status)), jobject status)
NATIVE(declineOffer, (message<OfferID>(id), message<Filters>(filters)), jobject id, jobject filters)
// The overload for a single offer id ends the process with NoSuchMethodError.
NATIVE(launchTasks, (messages<OfferID>(ids), messages<TaskInfo>(tasks), message<Filters>(filters)),
       jobject ids, jobject tasks, jobject filters)
NATIVE(acceptOffers, (messages<OfferID>(ids), messages<Offer_Operation>(steps), message<Filters>(filters)),
       jobject ids, jobject steps, jobject filters)
